// The findings of `doctor` and `diagnose` in Chinese, by their identifiers. A cause that a server
// words itself stays in English. The advice of `doctor` does not reach the console.

import { language, t } from "./texts.js";
import { notice } from "./widgets.js";

/**
 * The problem and the remedy. `{name}` is one of the finding's values.
 * @type {Record<string, [string, string]>}
 */
const FINDINGS = {
  no_broker: [
    "NameServer 上没有任何 Broker",
    "在 namesrvAddr 中配置此 NameServer 并启动 Broker；如已运行，请查看其日志",
  ],
  nameserver_silent: [
    "NameServer {address} 无响应：{cause}",
    "启动它，或将其从 namesrvAddr 和 NAMESRV_ADDR 中移除，否则客户端会等待它",
  ],
  group_absent: [
    "集群 {cluster} 的 Broker 组 {group} 没有已注册的成员，其消息无法访问",
    "启动其成员，选出 Leader 后即会注册；如已下线或改名：mqadmin forgetBrokerGroup -g {group}",
  ],
  group_partly_registered: [
    "Broker 组 {group} 已注册到 NameServer {known_at}，但未注册到 {unknown_at}",
    "检查成员的 namesrvAddr 和日志；NameServer 重启后请稍等几秒",
  ],
  group_silent: [
    "Broker 组 {group} 的所有成员均无响应",
    "启动其成员；退出原因见日志",
  ],
  no_leader: [
    "Broker 组 {group} 没有 Leader，无法接收消息",
    "启动成员，使 {voters} 个投票成员中过半数运行且端口互通",
  ],
  too_few_voters: [
    "Broker 组 {group} 只有 {voters} 个投票成员，无法容忍任何成员故障",
    "以 raftJoin=true 启动新成员，再执行 mqadmin addMember 和 promoteMember",
  ],
  member_loopback: [
    "{group} 的成员 n{member}（{address}）使用回环地址，其他机器上的成员无法访问它",
    "设置其他机器可访问的地址：mqadmin updateMember -g {group} -i n{member} -a HOST:PORT",
  ],
  member_silent: [
    "{group} 的成员 n{member}（{address}）无响应",
    "启动它；如机器已永久丢失：mqadmin {command}",
  ],
  member_unreached: [
    "{group} 的成员 n{member} 在运行，但 n{observer} 无法连接它",
    "检查 n{observer}，以及它与 {address} 之间的防火墙",
  ],
  member_recovering: [
    "{group} 的成员 n{member}（{address}）正在追赶日志，暂不参与投票",
    "请等待；mqadmin memberStatus 可查看进度",
  ],
  member_behind: [
    "{group} 的成员 n{member}（{address}）落后 {entries} 条日志",
    "检查其磁盘或网络是否比其他成员慢",
  ],
  member_disk_hangs: [
    "{group} 的成员 n{member} 磁盘无响应：{report}",
    "检查其磁盘和文件系统，恢复后会自动继续；否则停止它并执行 mqadmin replaceMember",
  ],
  member_sends_fail: [
    "{group} 的成员 n{member} 无法发送消息：{report}",
    "检查其磁盘，并用大包测试到 Leader Raft 端口的链路（防火墙、MTU）；会自动恢复",
  ],
  member_cannot_commit: [
    "{group} 的成员 n{member} 无法提交日志：{report}",
    "没有成员可以接替：检查 Follower 的磁盘，并用大包测试链路（防火墙、MTU）",
  ],
  member_not_replicating: [
    "{group} 的成员 n{member} 无法复制日志：{report}",
    "检查其磁盘，并用大包测试 Leader 到它的链路（防火墙、MTU）；修复前容错能力降低",
  ],
  member_impaired: [
    "{group} 的成员 n{member} 运行异常：{report}",
    "请查看其日志",
  ],
  settings_differ: [
    "{group} 各成员的 {key} 不一致：{values}",
    "mqadmin updateBrokerConfig -c CLUSTER -k {key} -v VALUE；如不能在运行时修改，请修改各成员的配置文件并逐个重启",
  ],
  versions_differ: [
    "{group} 各成员的版本不一致：{versions}",
    "请完成升级：所有成员升级后新功能才会启用",
  ],
  alternate_missing: [
    "部分服务器配置了第二组地址，但 {addresses} 未设置 {key}",
    "在这些服务器上设置该项并重启；在此之前，第二个网络中的客户端无法获得它们的可用路由",
  ],
  pod_withdrawal_fails: [
    "{group}（{address}）无法将失联节点上的 Pod 移出 Service（{report}）",
    "确保 Pod 能访问 API server，并授予其服务账号对本组 pods/status 的 get 和 patch 权限",
  ],
  limit_near: [
    "{group}（{address}）即将达到上限：{report}",
    "按括号中的建议处理；达到上限后，需要更多资源的请求会被拒绝",
  ],
  event_loop_saturated: [
    "{group}（{address}）的事件循环近期有 {report} 的时间处于忙碌状态",
    "改用批量发送，或增加一个 Broker 组；如果主机没有空闲的 CPU 核，请先增加 CPU",
  ],
  checks_incomplete: [
    "以下检查没有结果：{checks}；第一个原因：{cause}",
    "消除该原因后重新运行 doctor",
  ],
  disk_high: [
    "{group}（{address}）的磁盘已使用 {percent}%",
    "释放空间、扩容磁盘，或缩短 fileReservedTime",
  ],
  store_full: [
    "{group}（{address}）：存储已满（{report}）",
    "释放空间、扩容磁盘或缩短 fileReservedTime；发送会自动恢复",
  ],
  retention_pinned: [
    "{group}（{address}）：日志无法清理（{report}）",
    "消除上述原因或扩容磁盘，之后日志会自动清理",
  ],
  retention_overruled: [
    "{group}（{address}）：Broker 组的保留设置与配置文件不一致（{report}）",
    "修正配置文件，或用 updateBrokerConfig 修改 Broker 组的值",
  ],
  reserve_time_inert: [
    "{group}（{address}）：reserve.time 未生效（{report}）",
    "alterTopic -a +reserve.time=HOURS 使其生效（会删除更早的消息）；-a -reserve.time 将其移除",
  ],
  reserve_time_too_long: [
    "{group}（{address}）：reserve.time 超过日志的保留时间（{report}）",
    "调大 fileReservedTime，或用 alterTopic 调小该属性",
  ],
  pending_full: [
    "{group}（{address}）：待投递消息已达上限（{report}）",
    "新消息会被拒绝：等待投递、撤回定时消息、结束事务，或扩容磁盘",
  ],
  expired_unread: [
    "{group} 中主题 {topic} 有 {count} 条消息在消费组 {consumer_group} 消费之前已过期，部分发生在最近 24 小时内",
    "加快消费、提高其配额或延长保留时间；如该消费组已不再使用，请将其删除",
  ],
  consumers_offline: [
    "{topic} 有 {count} 条消息等待消费组 {consumer_group}，但该组没有在线的消费者",
    "启动其消费者；如该组及其死信已不再需要：mqadmin deleteSubGroup",
  ],
  queue_blocked: [
    "{consumer_group} 的消费者 {client} 持有消息 {message} 已 {seconds} 秒，阻塞了 {group} 中 " +
      "{topic} 的队列 {queue}（位点 {offset}）",
    "查看其堆栈（mqadmin consumerStatus -g {consumer_group} -s），然后修复或重启；如顺序消费反复失败，请设置 maxReconsumeTimes",
  ],
  subscriptions_differ: [
    "{consumer_group} 中，消费者 {client} 订阅 {wants}，而 {other} 订阅 {other_wants}；只有一方需要的消息会被丢弃或无人消费",
    "如非正在发布，请为每种订阅使用单独的消费组，再用 mqadmin resetOffsetByTime 找回漏掉的消息",
  ],
  client_id_shared: [
    "位于 {addresses} 的进程在 {consumer_group} 中使用同一客户端 ID {client}，因此消费相同的队列",
    "为每个进程设置不同的实例名（setInstanceName 或 -Drocketmq.client.name）",
  ],
  queue_unread: [
    "{group} 中 {topic} 的队列 {queue} 有 {count} 条消息等待，但 {consumer_group} 已 {seconds} 秒无人读取",
    "确认所有消费者使用相同的分配策略、没有被暂停，并且能访问 {group}",
  ],
  queue_locked: [
    "{consumer_group} 的消费者 {client} 占用着 {group} 中 {topic} 的队列 {queue} 的锁，{other} " +
      "无法获得；该队列已 {seconds} 秒没有进展",
    "停止 {client}，其锁将在 60 秒内过期",
  ],
  consumption_limited: [
    "{consumer_group} 的消费受到限制：{setting}",
    "如非有意为之，请解除：{command}",
  ],
  consumers_slow: [
    "{group} 中 {topic} 有 {count} 条消息等待 {consumer_group}，最早的已等待 {seconds} 秒；每秒接收 " +
      "{received} 条，发送 {sent} 条",
    "如非正在追赶，请增加消费者或线程；如每个队列已有消费者，请先增加队列",
  ],
  message_scheduled: [
    "将在 {seconds} 秒后到期",
    "等待，或撤回该消息",
  ],
  message_uncommitted: [
    "其事务尚未结束",
    "让生产者提交事务，或启动能响应事务回查的生产者",
  ],
  message_given_up: [
    "Broker 已放弃回查其事务",
    "让生产者结束事务，或从 TRANS_CHECK_MAX_TIME_TOPIC 恢复回查",
  ],
  message_withdrawn: [
    "这是定时或事务消息，已被撤回、回滚或已过期",
    "查看生产者日志，如有需要请重新发送",
  ],
  message_missing: [
    "该主题中没有此 Key 或 ID 的消息",
    "检查主题、Key，以及生产者是否收到 SEND_OK；单向发送没有结果",
  ],
  message_dead_letter: [
    "消费者已放弃该消息，它位于 %DLQ%{consumer_group}",
    "修复消费者后执行：mqadmin resendDeadLetters -g {consumer_group} -k {message}",
  ],
  message_retrying: [
    "此前的尝试未成功；第 {attempt} 次尝试将在 {seconds} 秒后进行",
    "失败原因见消费者日志",
  ],
  message_filtered: [
    "不符合该组当前的过滤条件 '{filter}'",
    "修改过滤条件后执行：mqadmin resetOffsetByTime -g {consumer_group} -t {topic} -s TIME",
  ],
  message_in_flight: [
    "已交给消费者，该组尚未确认",
    "请等待；更早的消息未处理完也会推迟确认",
  ],
  message_queued: [
    "队列中还有 {count} 条未确认的消息排在它前面",
    "如该组没有问题，请等待",
  ],
  message_before_start: [
    "该组从它之后才开始消费",
    "重新消费它及其后的所有消息：mqadmin resetOffsetByTime -g {consumer_group} -t {topic} -s {stored}",
  ],
  message_reset_past: [
    "一次位点重置跳过了它",
    "重新消费它及其后的所有消息：mqadmin resetOffsetByTime -g {consumer_group} -t {topic} -s {stored}",
  ],
  message_passed: [
    "该组的位点已越过它，没有失败记录",
    "只有消息轨迹能证明监听器处理过它：mqadmin queryMsgTraceById",
  ],
  message_passed_offline: [
    "该组的位点已越过它，没有失败记录；该组不在线，过滤条件未知",
    "只有消息轨迹能证明监听器处理过它：mqadmin queryMsgTraceById",
  ],
  message_unknown: [
    "该组在其队列中没有位点：广播消费、消费轻量主题，或尚未启动",
    "查看消费者日志，或 mqadmin queryMsgTraceById",
  ],
  broker_open: [
    "未开启访问控制，任何人都能读取、发送和删除",
    "设置 authenticationEnabled=true 和 authorizationEnabled=true，或 aclEnable=true",
  ],
  nameserver_open: [
    "未开启访问控制，任何人都能注册 Broker 或删除路由",
    "设置 namesrvAclFile，并在 Broker 上设置 innerClientAuthenticationCredentials",
  ],
  audit_only: [
    "审计模式放行所有请求；启动以来有 {count} 个请求本应被拒绝",
    "修正日志中列出的客户端，然后移除 accessAuditOnly 并重启",
  ],
  raft_port_open: [
    "Raft 端口未强制 TLS（raftTlsMode={mode}），可借此绕过访问控制",
    "将 raftTlsMode 依次设为 permissive、preferred、enforcing，每步滚动重启",
  ],
  certificate_expired: [
    "{setting} 中的证书“{subject}”已过期",
    "替换该文件，无需重启；mqadmin initSecurity --renew 可重新签发主机证书",
  ],
  certificate_expiring: [
    "{setting} 中的证书“{subject}”将在 {days} 天内过期",
    "替换该文件，无需重启；mqadmin initSecurity --renew 可重新签发主机证书",
  ],
  security_warning: [
    "{warning}",
    "修改该配置或文件",
  ],
  security_differs: [
    "{group} 各成员的 {setting} 不一致：{values}",
    "所有成员应使用相同的配置和文件，因为客户端可连接任一成员",
  ],
  users_differ: [
    "{cluster} 各 Broker 组的用户和策略不一致：{values}",
    "用 mqadmin syncMetadata -f BROKERNAME 复制，加 --dry-run 则仅比较",
  ],
  locked_out: [
    "无法检查 {addresses}：{cause}",
    "{remedy}",
  ],
  quota_inert: [
    "{group}（{address}）：配额不生效（{report}）",
    "开启 authenticationEnabled，或用 deleteQuota 删除配额",
  ],
  quota_rejects: [
    "{group}（{address}）：配额在最近一分钟内拒绝过发送（{report}）",
    "用 updateQuota 提高速率，或减少生产者的并发发送数",
  ],
  dedup_full: [
    "{group}（{address}）：去重内存接近上限（{report}）",
    "达到上限后新消息会被拒绝：用 updateBrokerConfig 调大 dedupMemoryMax，或缩短窗口",
  ],
  dedup_trimmed: [
    "{group}（{address}）：消息在去重窗口内被删除（{report}）",
    "消息保留时间应长于窗口：调大 fileReservedTime，或扩容磁盘",
  ],
  dedup_windows_differ: [
    "主题 {topic} 在各 Broker 组中的 dedup.window 不一致：{windows}",
    "mqadmin alterTopic -c CLUSTER -t {topic} -a +dedup.window={longest}",
  ],
  lite_topics_near_limit: [
    "{group}（{address}）：轻量主题数接近上限（{report}）",
    "达到上限后将拒绝新名称：设置 lite.topic.expiration，或启用 enableLmqQuota 并调大 maxLmqConsumeQueueNum",
  ],
  lite_subscriptions_near_limit: [
    "{group}（{address}）：轻量订阅数接近上限（{report}）",
    "达到上限后将拒绝新订阅：让客户端取消订阅，或调大 maxLiteSubscriptionCount",
  ],
  lite_overflow: [
    "{group}（{address}）：等待消费的轻量主题无法全部放入内存，将轮流加载（{report}）",
    "增加消费者，或调大 liteActiveMax；在此之前，指标和列表中该组的堆积量偏低",
  ],
  lite_fault: [
    "{group}（{address}）：新消息无法进入其轻量主题（{report}）",
    "查看 Leader 的日志；消息已存储，原因消除后即会投递",
  ],
  lite_parent_missing: [
    "消费组 {consumer_group} 绑定的主题 {topic} 没有路由",
    "用 updateTopic -a +message.type=LITE 创建父主题，或用 alterSubGroup 更正 lite.bind.topic",
  ],
  lite_parent_not_lite: [
    "消费组 {consumer_group} 绑定的主题 {topic} 不是 LITE 类型",
    "用 updateTopic -a +message.type=LITE 创建父主题，或用 alterSubGroup 更正 lite.bind.topic",
  ],
  archive_unchecked: [
    "未检查 {group} 的归档上传：没有 Leader 响应",
    "Broker 组选出 Leader 后运行 mqadmin archiveStatus",
  ],
  archive_upload_fails: [
    "{group} 的 Leader 无法写入归档：{cause}",
    "检查存储桶和该成员的归档配置；恢复前日志不会清理，磁盘写满后将拒绝发送",
  ],
  archive_behind: [
    "{group} 的一个日志段已等待归档 {seconds} 秒",
    "调大 archiveRateMax，或检查到存储桶的带宽；在此期间日志不会清理",
  ],
  archive_bad_objects: [
    "{group} 有 {count} 个归档对象无法读取：{first}",
    "从副本或历史版本恢复这些对象；或用 resetOffsetByTime、purgeTopic -e 跳过其中的消息",
  ],
  archive_many_queues: [
    "{group} 归档了 {queues} 个队列，状态数据增长很快",
    "每个 Broker 组最多归档 {limit} 个队列：用 reserve.time 选择主题",
  ],
  archive_feature_level: [
    "{group} 配置了 archiveUrl，但特性级别 {level} 不支持归档",
    "升级所有成员，并使 raftFeatureLevelMax 允许级别 {needed}",
  ],
  archive_partly_configured: [
    "{group} 只有部分成员配置了 archiveUrl，因此未归档",
    "在所有成员上配置 archiveUrl，并逐个重启",
  ],
  archive_url_missing: [
    "{group} 已有归档，但成员 {address} 未配置 archiveUrl",
    "为其配置 archiveUrl 并重启；如要放弃历史消息：mqadmin detachArchive",
  ],
  archive_unusable: [
    "{group} 的成员 {address} 无法使用归档：{cause}",
    "检查存储桶和该成员的归档配置；如归档已永久丢失：mqadmin detachArchive",
  ],
  backup_fails: [
    "{group} 的持续备份失败：{cause}",
    "检查存储桶和该成员的归档配置；恢复前日志不会清理，磁盘写满后将拒绝发送",
  ],
  backup_behind: [
    "{group} 的持续备份落后 {seconds} 秒",
    "检查到存储桶的带宽；此时恢复会丢失这段时间的数据",
  ],
  other_log: [
    "{group}（{address}）：有成员持有另一份日志；有一个站点被重新安装过（{report}）",
    "如果备用区域持有原日志，请停止新成员，并由备用区域接管",
  ],
  absent_after_takeover: [
    "接管后，{group} 在 {region} 的成员 n{member} 尚未回归",
    "暂勿清空或替换：如日志显示已被隔离，可用 storetool salvage 恢复其已确认的消息",
  ],
  standby_behind: [
    "{group} 在 {region} 的备用成员 n{member} 落后 {seconds} 秒",
    "检查地域间的链路，以及该成员的磁盘和日志",
  ],
  standby_clock: [
    "{group} 的备用成员 n{member} 时钟偏差 {seconds} 秒",
    "检查 NTP：接管后，定时消息和保留时间以该地域的时钟为准",
  ],
  standby_alone: [
    "{group} 的备用成员 n{member} 是地域 {region} 中唯一的成员；现有地域：{regions}",
    "如 regionId 有误，请更正并重启该成员；否则向该地域添加成员",
  ],
  link_diverged: [
    "{group} 中的链路 {link}：{queues} 个队列的源已回退",
    "查看 linkStatus -l {link}，并用 resetLink 指定继续的位置",
  ],
  adoption_fails: [
    "{group} 的接管：{cause}",
    "查看 adoptBroker",
  ],
  link_fails: [
    "{group} 中的链路 {link}：{cause}",
    "查看 linkStatus -l {link}；原因消除后链路会自动继续",
  ],
  link_behind: [
    "{group} 中的链路 {link} 落后 {seconds} 秒",
    "查看 linkStatus -l {link}；检查带宽和源集群的 maxTransfer… 配置",
  ],
  link_differs: [
    "链路 {link} 在 {group} 中缺失或配置不同",
    "重新执行 updateLink -l {link}，如有密码请一并提供",
  ],
  resize_stuck: [
    "主题 {topic} 的队列调整在 {group} 中停滞",
    "用 scalingStatus 查看原因；重新执行 resizeTopic，如有 Broker 组丢失则加 --force",
  ],
  layouts_differ: [
    "各 Broker 组中顺序主题 {topic} 的队列布局不一致",
    "消息可能乱序或被拒绝：请执行 resizeTopic",
  ],
  metadata_differs: [
    "Broker 组 {group} 与 {source} 有 {count} 项不同：{items}",
    "先查看 mqadmin syncMetadata -f {source} --dry-run，再以正确的组为源执行",
  ],
};

/** @typedef {{id: string, problem: string, remedy: string, values: Record<string, string>}} Finding */

/**
 * The problem and the remedy in the user's language.
 * @param {Finding} finding
 * @returns {[string, string]}
 */
export function translated({ id, problem, remedy, values }) {
  if (language() !== "zh" || !Object.hasOwn(FINDINGS, id)) return [problem, remedy];
  /** @param {string} name A remedy has these names as arguments of commands. */
  const quoted = (name) =>
    /^(consumer_group|topic|message)$/.test(name) && /[^\w%+,./:=@-]/.test(values[name])
      ? `'${values[name].replaceAll("'", "'\\''")}'`
      : values[name];
  const place = values.where ? `${values.where}：` : "";
  return [
    place + FINDINGS[id][0].replace(/\{(\w+)\}/g, (_, name) => values[name]),
    FINDINGS[id][1].replace(/\{(\w+)\}/g, (_, name) => quoted(name)),
  ];
}

/** @typedef {{findings: Array<Finding & {severity: string}>, unchecked: string[]}} Diagnosis */

/** @param {Diagnosis} diagnosis */
export function verdicts({ findings, unchecked }) {
  const notices = findings.map((finding) => {
    const [problem, remedy] = translated(finding);
    return notice(finding.severity === "problem" ? "warn" : "info", problem, [remedy]);
  });
  return [notices, unchecked.length > 0 && notice("plain", t("notChecked"), unchecked)];
}
