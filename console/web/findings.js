// The findings of `doctor` in Chinese. They arrive as English text, which is matched here. A cause
// that a server words itself stays as it is in that server's log. A test checks that
// the English texts still exist.

import { language } from "./texts.js";

/** `{}` matches any text. The first pattern that matches counts. */
const FINDINGS = [
  [
    "{}: member n{} has another log; one site was installed again",
    "{0}：成员 n{1} 持有另一份日志；有一个站点被重新安装过",
  ],
  [
    "if a standby has the original log, stop the new members and take over with the standby",
    "如果备用区域持有原日志，请停止新成员，并由备用区域接管",
  ],
  [
    "{} message(s) of topic {} in {} have expired before consumer group {} consumed them, some " +
      "within the last 24 h",
    "{2} 中主题 {1} 有 {0} 条消息在消费组 {3} 消费之前已过期，部分发生在最近 24 小时内",
  ],
  [
    "speed up its consumers, raise its quota, or lengthen the retention; if the consumer group is " +
      "unused, delete it",
    "加快消费、提高其配额或延长保留时间；如该消费组已不再使用，请将其删除",
  ],
  ["{}: it has {} of at most {} lite topics", "{0}：已有 {1} 个轻量主题，上限为 {2}"],
  [
    "at the limit, new names are rejected: set lite.topic.expiration, or raise " +
      "maxLmqConsumeQueueNum with enableLmqQuota",
    "达到上限后将拒绝新名称：设置 lite.topic.expiration，或启用 enableLmqQuota 并调大 " +
      "maxLmqConsumeQueueNum",
  ],
  ["{}: it has {} of at most {} lite subscriptions", "{0}：已有 {1} 个轻量订阅，上限为 {2}"],
  [
    "at the limit, new ones are rejected: have clients unsubscribe, or raise " +
      "maxLiteSubscriptionCount",
    "达到上限后将拒绝新订阅：让客户端取消订阅，或调大 maxLiteSubscriptionCount",
  ],
  [
    "{}: the active lite topics of {} do not fit in memory, and are scheduled round-robin",
    "{0}：等待 {1} 消费的轻量主题无法全部放入内存，将轮流加载",
  ],
  [
    "add consumers, or raise liteActiveMax; until then the group's lag is understated in " +
      "metrics and lists",
    "增加消费者，或调大 liteActiveMax；在此之前，指标和列表中该组的堆积量偏低",
  ],
  [
    "{}: new messages of {} do not reach their lite topics: {}",
    "{0}：{1} 的新消息无法进入其轻量主题：{2}",
  ],
  [
    "see the leader's log; the messages are stored, and are delivered once the cause is gone",
    "查看 Leader 的日志；消息已存储，原因消除后即会投递",
  ],
  [
    "consumer group {} is bound to topic {}, which has no route",
    "消费组 {0} 绑定的主题 {1} 没有路由",
  ],
  [
    "consumer group {} is bound to topic {}, whose message type is not LITE",
    "消费组 {0} 绑定的主题 {1} 不是 LITE 类型",
  ],
  [
    "create the parent with updateTopic -a +message.type=LITE, or correct {} with updateSubGroup",
    "用 updateTopic -a +message.type=LITE 创建父主题，或用 updateSubGroup 更正 {0}",
  ],
  [
    "the leader of {} fails to write to the archive: {}",
    "{0} 的 Leader 无法写入归档：{1}",
  ],
  [
    "check the bucket, and the member's archive keys; until then the log is not trimmed, and a " +
      "full disk rejects sends",
    "检查存储桶和该成员的归档配置；恢复前日志不会清理，磁盘写满后将拒绝发送",
  ],
  ["a segment of {} has waited {} s for the archive", "{0} 的一个日志段已等待归档 {1} 秒"],
  [
    "raise archiveRateMax, or check the bandwidth to the bucket; the log is not trimmed meanwhile",
    "调大 archiveRateMax，或检查到存储桶的带宽；在此期间日志不会清理",
  ],
  ["{} cannot read {} archived object(s): {}", "{0} 有 {1} 个归档对象无法读取：{2}"],
  [
    "restore the objects from a copy or an earlier version; or skip their messages with " +
      "resetOffsetByTime or purgeTopic -e",
    "从副本或历史版本恢复这些对象；或用 resetOffsetByTime、purgeTopic -e 跳过其中的消息",
  ],
  [
    "{} archives {} queues, so its state grows quickly",
    "{0} 归档了 {1} 个队列，状态数据增长很快",
  ],
  [
    "archive at most {} queues per broker group: choose topics with reserve.time",
    "每个 Broker 组最多归档 {0} 个队列：用 reserve.time 选择主题",
  ],
  ["the continuous backup of {} fails: {}", "{0} 的持续备份失败：{1}"],
  ["the continuous backup of {} is {} s behind", "{0} 的持续备份落后 {1} 秒"],
  [
    "check the bandwidth to the bucket; a restore would lose that much",
    "检查到存储桶的带宽；此时恢复会丢失这段时间的数据",
  ],
  [
    "{} has archiveUrl, but archives nothing at feature level {}",
    "{0} 配置了 archiveUrl，但特性级别 {1} 不支持归档",
  ],
  [
    "upgrade all members, and let raftFeatureLevelMax allow {}",
    "升级所有成员，并使 raftFeatureLevelMax 允许级别 {0}",
  ],
  [
    "only some members of {} have archiveUrl, so it archives nothing",
    "{0} 只有部分成员配置了 archiveUrl，因此未归档",
  ],
  [
    "set archiveUrl on all members, and restart them one by one",
    "在所有成员上配置 archiveUrl，并逐个重启",
  ],
  [
    "{} has an archive, but its member at {} has no archiveUrl",
    "{0} 已有归档，但成员 {1} 未配置 archiveUrl",
  ],
  [
    "set archiveUrl there and restart it; to discard the history instead: mqadmin " +
      "detachArchive",
    "为其配置 archiveUrl 并重启；如要放弃历史消息：mqadmin detachArchive",
  ],
  [
    "the member of {} at {} cannot use the archive: {}",
    "{0} 的成员 {1} 无法使用归档：{2}",
  ],
  [
    "check the bucket, and the member's archive keys; if the archive is permanently lost: " +
      "mqadmin detachArchive",
    "检查存储桶和该成员的归档配置；如归档已永久丢失：mqadmin detachArchive",
  ],
  [
    "the broker groups of topic {} differ in {}: {}",
    "主题 {0} 在各 Broker 组中的 {1} 不一致：{2}",
  ],
  ["link {} in {} has skipped {} message(s)", "{1} 中的链路 {0} 跳过了 {2} 条消息"],
  [
    "see linkStatus -l {}; keep messages in the source for longer",
    "查看 linkStatus -l {0}；延长源集群的消息保留时间",
  ],
  ["link {} is missing or has other settings in {}", "链路 {0} 在 {1} 中缺失或配置不同"],
  [
    "repeat updateLink -l {}, with its password if it has one",
    "重新执行 updateLink -l {0}，如有密码请一并提供",
  ],
  [
    "link {} in {}: the source of {} queue(s) was rewound",
    "{1} 中的链路 {0}：{2} 个队列的源已回退",
  ],
  [
    "see linkStatus -l {}, and choose with resetLink where they continue",
    "查看 linkStatus -l {0}，并用 resetLink 指定继续的位置",
  ],
  [
    "see linkStatus -l {}; the link continues when the cause is removed",
    "查看 linkStatus -l {0}；原因消除后链路会自动继续",
  ],
  ["link {} in {} is {} s behind", "{1} 中的链路 {0} 落后 {2} 秒"],
  [
    "see linkStatus -l {}; check the bandwidth and the source's maxTransfer… keys",
    "查看 linkStatus -l {0}；检查带宽和源集群的 maxTransfer… 配置",
  ],
  ["link {} in {}: {}", "{1} 中的链路 {0}：{2}"],
  [
    "broker group {} of cluster {} has no registered member: its messages are unreachable",
    "集群 {1} 的 Broker 组 {0} 没有已注册的成员，其消息无法访问",
  ],
  [
    "start its members, which register once they have a leader; if it was retired or renamed: " +
      "{}",
    "启动其成员，选出 Leader 后即会注册；如已下线或改名：{0}",
  ],
  [
    "broker group {} is registered at nameserver {}, but not at {}",
    "Broker 组 {0} 已注册到 NameServer {1}，但未注册到 {2}",
  ],
  [
    "check namesrvAddr of its members and their logs; after a restart of the nameserver, wait a" +
      " few seconds",
    "检查成员的 namesrvAddr 和日志；NameServer 重启后请稍等几秒",
  ],
  [
    "{} at {}: the quota for {} has no effect: access control is off",
    "{0}（{1}）：{2} 的配额不生效：访问控制未开启",
  ],
  [
    "turn on authenticationEnabled, or remove the quota with deleteQuota",
    "开启 authenticationEnabled，或用 deleteQuota 删除配额",
  ],
  [
    "{} at {}: the quota for {} has rejected sends in the last minute",
    "{0}（{1}）：{2} 的配额在最近一分钟内拒绝过发送",
  ],
  [
    "raise the rate with updateQuota, or have its producers keep fewer sends in flight",
    "用 updateQuota 提高速率，或减少生产者的并发发送数",
  ],
  [
    "updateTopic -a +reserve.time=HOURS enforces it, which deletes older messages; -a " +
      "-reserve.time removes it",
    "updateTopic -a +reserve.time=HOURS 使其生效（会删除更早的消息）；-a -reserve.time 将其移除",
  ],
  [
    "{}: the broker group's retention differs from its config file: {}",
    "{0}：Broker 组的保留设置与该成员的配置文件不一致：{1}",
  ],
  [
    "these checks have no result: {}; the first cause: {}",
    "以下检查没有结果：{0}；第一个原因：{1}",
  ],
  ["remove that cause, and run doctor again", "消除该原因后重新运行 doctor"],
  [
    "correct the config file, or change the broker group's value with updateBrokerConfig",
    "修正配置文件，或用 updateBrokerConfig 修改 Broker 组的值",
  ],
  [
    "raise fileReservedTime, or lower the attribute with updateTopic",
    "调大 fileReservedTime，或用 updateTopic 调小该属性",
  ],
  [
    "at the limit, new messages to these topics are rejected: raise dedupMemoryMax with " +
      "updateBrokerConfig, or shorten the window",
    "达到上限后新消息会被拒绝：用 updateBrokerConfig 调大 dedupMemoryMax，或缩短窗口",
  ],
  [
    "keep messages for longer than the window: raise fileReservedTime, or enlarge the disks",
    "消息保留时间应长于窗口：调大 fileReservedTime，或扩容磁盘",
  ],
  [
    "free space, enlarge the disk, or shorten fileReservedTime; sends resume automatically",
    "释放空间、扩容磁盘或缩短 fileReservedTime；发送会自动恢复",
  ],
  [
    "remove the cause named above, or enlarge the disks; the log is then trimmed automatically",
    "消除上述原因或扩容磁盘，之后日志会自动清理",
  ],
  [
    "new ones are rejected: wait for deliveries, recall timers, end transactions, or enlarge " +
      "the disks",
    "新消息会被拒绝：等待投递、撤回定时消息、结束事务，或扩容磁盘",
  ],
  ["no broker is registered at the nameserver", "NameServer 上没有任何 Broker"],
  [
    "start the brokers with this nameserver in namesrvAddr; if they run, their logs show " +
      "where they register",
    "在 namesrvAddr 中配置此 NameServer 并启动 Broker；如已运行，请查看其日志",
  ],
  ["unreadable security status: {}", "无法解析安全状态：{0}"],
  ["use the mqadmin of the server's version", "请使用与服务端版本一致的 mqadmin"],
  ["cannot check {}: {}", "无法检查 {0}：{1}"],
  ["nameserver {} does not respond: {}", "NameServer {0} 无响应：{1}"],
  [
    "start it, or remove it from namesrvAddr and NAMESRV_ADDR: clients that try it wait for a " +
      "timeout",
    "启动它，或将其从 namesrvAddr 和 NAMESRV_ADDR 中移除，否则客户端会等待它",
  ],
  ["no member of broker group {} responds", "Broker 组 {0} 的所有成员均无响应"],
  ["start its members; their logs show why they exited", "启动其成员；退出原因见日志"],
  ["the disk of {} at {} is {} % full", "{0}（{1}）的磁盘已使用 {2}%"],
  [
    "free space, enlarge the disk, or lower fileReservedTime",
    "释放空间、扩容磁盘，或缩短 fileReservedTime",
  ],
  ["the members of {} differ in {}: {}", "{0} 各成员的 {1} 不一致：{2}"],
  [
    "{}, or if it cannot change at run time, set it in every member's config file and restart " +
      "them one by one",
    "{0}；如不能在运行时修改，请修改各成员的配置文件并逐个重启",
  ],
  ["the members of {} run different versions: {}", "{0} 各成员的版本不一致：{1}"],
  [
    "finish the upgrade: features of the new version wait for the last member",
    "请完成升级：所有成员升级后新功能才会启用",
  ],
  [
    "broker group {} has no leader, so it rejects sends",
    "Broker 组 {0} 没有 Leader，无法接收消息",
  ],
  [
    "start its members until a majority of the {} voters run and can reach each other's Raft " +
      "ports",
    "启动成员，使 {0} 个投票成员中过半数运行且端口互通",
  ],
  [
    "broker group {} has {} voter(s), so it cannot tolerate the failure of one",
    "Broker 组 {0} 只有 {1} 个投票成员，无法容忍任何成员故障",
  ],
  [
    "start another with raftJoin=true, then mqadmin addMember and promoteMember",
    "以 raftJoin=true 启动新成员，再执行 mqadmin addMember 和 promoteMember",
  ],
  [
    "member {} of {} has a loopback address, unlike others: members on other hosts cannot " +
      "reach it",
    "{1} 的成员 {0} 使用回环地址，其他机器上的成员无法访问它",
  ],
  [
    "set an address that other hosts can reach: {}",
    "设置其他机器可访问的地址：{0}",
  ],
  ["member {} of {} does not respond", "{1} 的成员 {0} 无响应"],
  [
    "start it; if its host is permanently lost: mqadmin removeMember",
    "启动它；如机器已永久丢失：mqadmin removeMember",
  ],
  [
    "start it; if its host is permanently lost: mqadmin replaceMember",
    "启动它；如机器已永久丢失：mqadmin replaceMember",
  ],
  [
    "member {} of {} is catching up and does not vote yet",
    "{1} 的成员 {0} 正在追赶日志，暂不参与投票",
  ],
  [
    "wait; mqadmin memberStatus shows its progress",
    "请等待；mqadmin memberStatus 可查看进度",
  ],
  ["member {} of {} is {} entries behind", "{1} 的成员 {0} 落后 {2} 条日志"],
  [
    "check whether its disk or network is slower than those of the others",
    "检查其磁盘或网络是否比其他成员慢",
  ],
  [
    "{} messages of {} wait for consumer group {}, which has no connected consumer",
    "{1} 有 {0} 条消息等待消费组 {2}，但该组没有在线的消费者",
  ],
  [
    "start its consumers, or if it is no longer needed: mqadmin deleteSubGroup",
    "启动其消费者；如已不再需要：mqadmin deleteSubGroup",
  ],
  [
    "{}: no access control, so anyone can read, send and delete",
    "{0}：未开启访问控制，任何人都能读取、发送和删除",
  ],
  [
    "set authenticationEnabled=true and authorizationEnabled=true, or aclEnable=true",
    "设置 authenticationEnabled=true 和 authorizationEnabled=true，或 aclEnable=true",
  ],
  [
    "{}: no access control, so anyone can register a broker or delete routes",
    "{0}：未开启访问控制，任何人都能注册 Broker 或删除路由",
  ],
  [
    "set namesrvAclFile, and innerClientAuthenticationCredentials on the brokers",
    "设置 namesrvAclFile，并在 Broker 上设置 innerClientAuthenticationCredentials",
  ],
  [
    "{}: audit mode allows every request; {} would have been rejected since the start",
    "{0}：审计模式放行所有请求；启动以来有 {1} 个请求本应被拒绝",
  ],
  [
    "fix the clients that its log names, then remove accessAuditOnly and restart",
    "修正日志中列出的客户端，然后移除 accessAuditOnly 并重启",
  ],
  [
    "{}: the Raft port does not require TLS (raftTlsMode={}), so anyone who reaches it " +
      "bypasses access control",
    "{0}：Raft 端口未强制 TLS（raftTlsMode={1}），可借此绕过访问控制",
  ],
  [
    "set raftTlsMode to permissive, preferred, then enforcing, with a rolling restart each",
    "将 raftTlsMode 依次设为 permissive、preferred、enforcing，每步滚动重启",
  ],
  ["{}: the certificate '{}' in {} has expired", "{0}：{2} 中的证书“{1}”已过期"],
  [
    "{}: the certificate '{}' in {} expires within {} day(s)",
    "{0}：{2} 中的证书“{1}”将在 {3} 天内过期",
  ],
  [
    "replace the file, which needs no restart; mqadmin initSecurity --renew reissues its host " +
      "certificates",
    "替换该文件，无需重启；mqadmin initSecurity --renew 可重新签发主机证书",
  ],
  ["change that setting or file", "修改该配置或文件"],
  ["{}: {} connection(s) without TLS", "{0}：有 {1} 个连接未使用 TLS"],
  [
    "move these clients to TLS, then set tls.server.mode=enforcing",
    "让这些客户端改用 TLS，然后设置 tls.server.mode=enforcing",
  ],
  ["{}: every authenticated user has all permissions", "{0}：任何有效用户都拥有全部权限"],
  [
    "create policies with mqadmin createAcl, then set authorizationEnabled=true",
    "用 mqadmin createAcl 创建策略，然后设置 authorizationEnabled=true",
  ],
  [
    "give all members the same settings and files: clients can use any of them",
    "所有成员应使用相同的配置和文件，因为客户端可连接任一成员",
  ],
  [
    "the broker groups of {} differ in users and policies: {}",
    "{0} 各 Broker 组的用户和策略不一致：{1}",
  ],
  [
    "mqadmin syncMetadata -f BROKERNAME copies them, and with --dry-run compares them",
    "用 mqadmin syncMetadata -f BROKERNAME 复制，加 --dry-run 则仅比较",
  ],
  [
    "member {} of {} runs, but {} does not reach it",
    "{1} 的成员 {0} 在运行，但 {2} 无法连接它",
  ],
  ["check {}, and the firewall between it and {}", "检查 {0}，以及它与 {1} 之间的防火墙"],
  ["member {} of {}: {}", "{1} 的成员 {0}：{2}"],
  [
    "check its disk and file system; it resumes when they do. Otherwise stop it, and mqadmin " +
      "replaceMember",
    "检查其磁盘和文件系统，恢复后会自动继续；否则停止它并执行 mqadmin replaceMember",
  ],
  [
    "check its disk, and its link to the leader's Raft port with full-size packets (firewall, " +
      "MTU); it recovers automatically",
    "检查其磁盘，并用大包测试到 Leader Raft 端口的链路（防火墙、MTU）；会自动恢复",
  ],
  [
    "no other member can take over: check the followers' disks, and the links to them with " +
      "full-size packets (firewall, MTU)",
    "没有成员可以接替：检查 Follower 的磁盘，并用大包测试链路（防火墙、MTU）",
  ],
  [
    "check its disk, and the leader's link to its Raft port with full-size packets (firewall, " +
      "MTU); until then the group tolerates one failure less",
    "检查其磁盘，并用大包测试 Leader 到它的链路（防火墙、MTU）；修复前容错能力降低",
  ],
  ["see its log", "请查看其日志"],
  [
    "{} of {} in {} is absent after a takeover",
    "接管后，{1} 在 {2} 的成员 {0} 尚未回归",
  ],
  [
    "do not wipe or replace it yet: if its log says that it is fenced, it has acknowledged " +
      "messages that storetool salvage recovers",
    "暂勿清空或替换：如日志显示已被隔离，可用 storetool salvage 恢复其已确认的消息",
  ],
  [
    "standby {} of {} in {} is {} s behind",
    "{1} 在 {2} 的备用成员 {0} 落后 {3} 秒",
  ],
  [
    "check the link between the regions, and that member's disk and log",
    "检查地域间的链路，以及该成员的磁盘和日志",
  ],
  [
    "standby {} of {} is the only member in region '{}'; the regions are {}",
    "{1} 的备用成员 {0} 是地域 {2} 中唯一的成员；现有地域：{3}",
  ],
  [
    "if its regionId is mistyped, correct it and restart that member; otherwise add members to " +
      "its region",
    "如 regionId 有误，请更正并重启该成员；否则向该地域添加成员",
  ],
  [
    "the clock of standby {} of {} is off by {} s",
    "{1} 的备用成员 {0} 时钟偏差 {2} 秒",
  ],
  [
    "check NTP: after a takeover, timers and retention follow that region's clocks",
    "检查 NTP：接管后，定时消息和保留时间以该地域的时钟为准",
  ],
  ["the resize of topic {} is stuck in {}", "主题 {0} 的队列调整在 {1} 中停滞"],
  [
    "scalingStatus shows why; repeat resizeTopic, or if a broker group is lost, add --force",
    "用 scalingStatus 查看原因；重新执行 resizeTopic，如有 Broker 组丢失则加 --force",
  ],
  [
    "the broker groups disagree on the queues of the ordered topic {}",
    "各 Broker 组中顺序主题 {0} 的队列布局不一致",
  ],
  [
    "its keys may be reordered or rejected: run resizeTopic",
    "消息可能乱序或被拒绝：请执行 resizeTopic",
  ],
  [
    "broker group {} differs from {} in {} item(s): {}",
    "Broker 组 {0} 与 {1} 有 {2} 项不同：{3}",
  ],
  [
    "check {} --dry-run, and run it from the group with the correct settings",
    "先查看 {0} --dry-run，再以正确的组为源执行",
  ],
];

/** @param {string} text */
export function translated(text) {
  for (const [english, chinese] of language() === "zh" ? FINDINGS : []) {
    const parts = english.split("{}").map((it) => it.replace(/[.+()]/g, "\\$&"));
    const found = new RegExp(`^${parts.join("(.+?)")}$`).exec(text);
    if (found) return chinese.replace(/\{(\d)\}/g, (_, nth) => found[Number(nth) + 1]);
  }
  return text;
}
