//! Every finding of `doctor` and `diagnose`: its identifier, its values, the problem and the remedy.
//!
//! Identifiers and the names of values are in `--json`, so they never change. The texts may.

use raftmq_proto::dedup::WINDOW;
use raftmq_proto::lite::BIND_TOPIC;

findings! {
    // Servers and members
    no_broker():
        "no broker is registered at the nameserver",
        "start the brokers with this nameserver in namesrvAddr; if they run, their logs show \
         where they register";
    nameserver_silent(address, cause):
        "nameserver {address} does not respond: {cause}",
        "start it, or remove it from namesrvAddr and NAMESRV_ADDR: clients that try it wait for a \
         timeout";
    group_absent(group, cluster):
        "broker group {group} of cluster {cluster} has no registered member: its messages are \
         unreachable",
        "start its members, which register once they have a leader; if it was retired or renamed: \
         mqadmin forgetBrokerGroup -g {group}";
    group_partly_registered(group, known_at, unknown_at):
        "broker group {group} is registered at nameserver {known_at}, but not at {unknown_at}",
        "check namesrvAddr of its members and their logs; after a restart of the nameserver, wait \
         a few seconds";
    group_silent(group):
        "no member of broker group {group} responds",
        "start its members; their logs show why they exited";
    no_leader(group, voters):
        "broker group {group} has no leader, so it rejects sends",
        "start its members until a majority of the {voters} voters run and can reach each other's \
         Raft ports";
    too_few_voters(group, voters):
        "broker group {group} has {voters} voter(s), so it cannot tolerate the failure of one",
        "start another with raftJoin=true, then mqadmin addMember and promoteMember";
    no_leader_endpoint(groups):
        "if the leader's host of {groups} is lost, clients fail for up to 30 s, until they poll \
         their route",
        "set leaderEndpoint to a load balancer over all members (haproxy.cfg) or to a virtual IP; \
         or call setPollNameServerInterval(1000) in Java clients";
    member_loopback(member, group, address):
        "member n{member} of {group} ({address}) has a loopback address, unlike others: members \
         on other hosts cannot reach it",
        "set an address that other hosts can reach: mqadmin updateMember -g {group} -i n{member} \
         -a HOST:PORT";
    member_silent(member, group, address, command):
        "member n{member} of {group} ({address}) does not respond",
        "start it; if its host is permanently lost: mqadmin {command}";
    member_unreached(member, group, observer, address):
        "member n{member} of {group} runs, but n{observer} does not reach it",
        "check n{observer}, and the firewall between it and {address}";
    member_recovering(member, group, address):
        "member n{member} of {group} ({address}) is catching up and does not vote yet",
        "wait; mqadmin memberStatus shows its progress";
    member_behind(member, group, address, entries):
        "member n{member} of {group} ({address}) is {entries} entries behind",
        "check whether its disk or network is slower than those of the others";
    member_disk_hangs(member, group, report):
        "member n{member} of {group}: {report}",
        "check its disk and file system; it resumes when they do. Otherwise stop it, and mqadmin \
         replaceMember";
    member_sends_fail(member, group, report):
        "member n{member} of {group}: {report}",
        "check its disk, and its link to the leader's Raft port with full-size packets (firewall, \
         MTU); it recovers automatically";
    member_cannot_commit(member, group, report):
        "member n{member} of {group}: {report}",
        "no other member can take over: check the followers' disks, and the links to them with \
         full-size packets (firewall, MTU)";
    member_not_replicating(member, group, report):
        "member n{member} of {group}: {report}",
        "check its disk, and the leader's link to its Raft port with full-size packets (firewall, \
         MTU); until then the group tolerates one failure less";
    member_impaired(member, group, report):
        "member n{member} of {group}: {report}",
        "see its log";
    settings_differ(group, key, values):
        "the members of {group} differ in {key}: {values}",
        "mqadmin updateBrokerConfig -c CLUSTER -k {key} -v VALUE, or if it cannot change at run \
         time, set it in every member's config file and restart them one by one";
    versions_differ(group, versions):
        "the members of {group} run different versions: {versions}",
        "finish the upgrade: features of the new version wait for the last member";
    alternate_missing(key, addresses):
        "some servers have a second set of addresses, but {key} is not set on {addresses}",
        "set it there and restart them; until then, clients of the second network get no usable \
         routes for them";
    pod_withdrawal_fails(group, address, report) from "podWithdrawalFails":
        "{group} at {address} cannot take the pod of a lost node out of its Services: {report}",
        "let the pods reach the API server, and grant their service account get and patch on \
         pods/status of this group";
    event_loop_saturated(group, address, report) from "eventLoopSaturated":
        "the event loop of {group} at {address} has lately been busy for {report} of the time",
        "send in batches, or add a broker group; if the host has no idle core, add cores first";
    limit_near(group, address, report) from "limitsNear":
        "{group} at {address} is close to a limit: {report}",
        "apply the remedy in parentheses; at the limit, requests that need more are rejected";
    fork_active(group, forks):
        "{group} has {forks}: offsets were assigned again from there, so consumers that may have \
         read further are moved back once",
        "expect duplicates from consumers that return; this ends once three days have passed and \
         retention has deleted that position";
    checks_incomplete(checks, cause):
        "these checks have no result: {checks}; the first cause: {cause}",
        "remove that cause, and run doctor again";

    // Storage and retention
    disk_high(group, address, percent):
        "the disk of {group} at {address} is {percent} % full",
        "free space, enlarge the disk, or lower fileReservedTime";
    store_full(group, address, report) from "storeFull":
        "{group} at {address}: {report}",
        "free space, enlarge the disk, or shorten fileReservedTime; sends resume automatically";
    retention_pinned(group, address, report) from "retentionPinned":
        "{group} at {address}: {report}",
        "remove the cause named above, or enlarge the disks; the log is then trimmed \
         automatically";
    retention_overruled(group, address, report) from "retentionOverruled":
        "{group} at {address}: {report}",
        "correct the config file, or change the broker group's value with updateBrokerConfig";
    reserve_time_inert(group, address, report) from "reserveTimeInert":
        "{group} at {address}: {report}",
        "alterTopic -a +reserve.time=HOURS enforces it, which deletes older messages; -a \
         -reserve.time removes it";
    reserve_time_too_long(group, address, report) from "reserveTimeTooLong":
        "{group} at {address}: {report}",
        "raise fileReservedTime, or lower the attribute with alterTopic";
    pending_full(group, address, report) from "pendingFull":
        "{group} at {address}: {report}",
        "new ones are rejected: wait for deliveries, recall timers, end transactions, or enlarge \
         the disks";
    expired_unread(count, topic, group, consumer_group):
        "{count} message(s) of topic {topic} in {group} have expired before consumer group \
         {consumer_group} consumed them, some within the last 24 h",
        "speed up its consumers, raise its quota, or lengthen the retention; if the consumer \
         group is unused, delete it";
    consumers_offline(count, topic, consumer_group):
        "{count} messages of {topic} wait for consumer group {consumer_group}, which has no \
         connected consumer",
        "start its consumers, or if it and its dead letters are no longer needed: mqadmin \
         deleteSubGroup";

    // Consumer groups
    queue_blocked(consumer_group, client, message, topic, group, queue, offset, seconds):
        "consumer {client} of {consumer_group} has held message {message} for {seconds} s, which \
         blocks queue {queue} of {topic} in {group} at offset {offset}",
        "read its stack (mqadmin consumerStatus -g {consumer_group} -s), then fix or restart it; \
         if an orderly listener keeps failing, limit its retries (maxReconsumeTimes)";
    subscriptions_differ(consumer_group, client, wants, other, other_wants):
        "in {consumer_group}, consumer {client} subscribes to {wants}, but {other} to \
         {other_wants}; the messages that only one of them wants are dropped or left unread",
        "unless a deployment is in progress, use a consumer group for each subscription, then get \
         the missed messages with mqadmin resetOffsetByTime";
    client_id_shared(consumer_group, client, addresses):
        "the processes at {addresses} use the same client ID {client} in {consumer_group}, so they \
         consume the same queues",
        "give each its own instance name (setInstanceName, or -Drocketmq.client.name)";
    queue_unread(consumer_group, topic, group, queue, count, seconds):
        "no consumer of {consumer_group} has read queue {queue} of {topic} in {group} for \
         {seconds} s, although {count} message(s) wait",
        "check that all consumers use the same allocation strategy, that none is paused, and that \
         they reach {group}";
    queue_locked(consumer_group, client, other, topic, group, queue, seconds):
        "consumer {client} of {consumer_group} keeps the lock of queue {queue} of {topic} in \
         {group}, which has not moved for {seconds} s, while {other} asks for it",
        "stop {client}; its lock expires within 60 s";
    consumption_limited(consumer_group, setting, command):
        "the consumption of {consumer_group} is limited: {setting}",
        "unless that is intended, lift it with {command}";
    consumers_slow(consumer_group, topic, group, count, seconds, received, sent):
        "{count} message(s) of {topic} in {group} wait for {consumer_group}, the oldest for \
         {seconds} s; it receives {received} a second, and {sent} are sent",
        "unless it is catching up, add consumers or threads; if each queue has a consumer already, \
         add queues first";
    consumers_unchecked(cause):
        "consumer groups were checked only in part; not checked: {cause}",
        "run doctor again when that has passed";
    verdict_unknown(verdict, evidence):
        "the broker reports {verdict}: {evidence}",
        "use the mqadmin of the broker's version";

    // The states of a message
    message_scheduled(seconds):
        "it is due in {seconds} s",
        "wait, or recall it";
    message_uncommitted():
        "its transaction is still open",
        "have its producer commit it, or start a producer that responds to transaction checks";
    message_given_up():
        "the broker has given up checking its transaction",
        "have its producer end it, or resume the checks from TRANS_CHECK_MAX_TIME_TOPIC";
    message_withdrawn():
        "it was sent with a delay or in a transaction, and was recalled, rolled back, or has expired",
        "check the producer's log, and send it again if it is needed";
    message_missing():
        "no stored message of this topic has this key or ID",
        "check the topic, the key, and that the producer got SEND_OK; a one-way send has no result";
    message_dead_letter(consumer_group, message):
        "its consumers have given it up, and it is in %DLQ%{consumer_group}",
        "fix the consumer, then: mqadmin resendDeadLetters -g {consumer_group} -k {message}";
    message_retrying(attempt, seconds):
        "an earlier attempt has not succeeded; attempt {attempt} is due in {seconds} s",
        "see the consumer's log for the failure";
    message_filtered(consumer_group, topic, filter):
        "it does not match the group's present filter '{filter}'",
        "change the filter, then: mqadmin resetOffsetByTime -g {consumer_group} -t {topic} -s TIME";
    message_in_flight():
        "it was handed to a consumer, and the group has not confirmed it yet",
        "wait; an unfinished earlier message also delays the confirmation";
    message_queued(count):
        "{count} unconfirmed message(s) are ahead of it in its queue",
        "wait, unless the group has a finding";
    message_before_start(consumer_group, topic, stored):
        "the group has started after it",
        "to get it, and all later ones again: mqadmin resetOffsetByTime -g {consumer_group} \
         -t {topic} -s {stored}";
    message_reset_past(consumer_group, topic, stored):
        "a reset has moved the group past it",
        "to get it, and all later ones again: mqadmin resetOffsetByTime -g {consumer_group} \
         -t {topic} -s {stored}";
    message_passed():
        "the group is past it, and no failure is recorded",
        "only a trace proves that a listener has seen it: mqadmin queryMsgTraceById";
    message_passed_offline():
        "the group is past it, and no failure is recorded; its filter is unknown while it is offline",
        "only a trace proves that a listener has seen it: mqadmin queryMsgTraceById";
    message_unknown():
        "the group has no offset in its queue: it broadcasts, reads lite topics, or has not started",
        "see the consumer's log, or mqadmin queryMsgTraceById";

    // Security
    no_security():
        "there is no access control: anyone who reaches a port can read, change and delete \
         everything",
        "keep the ports behind a firewall, or start with mqadmin initSecurity";
    broker_open():
        "no access control, so anyone can read, send and delete",
        "set authenticationEnabled=true and authorizationEnabled=true, or aclEnable=true";
    nameserver_open():
        "no access control, so anyone can register a broker or delete routes",
        "set namesrvAclFile, and innerClientAuthenticationCredentials on the brokers";
    audit_only(count):
        "audit mode allows every request; {count} would have been rejected since the start",
        "fix the clients that its log names, then remove accessAuditOnly and restart";
    raft_port_open(mode):
        "the Raft port does not require TLS (raftTlsMode={mode}), so anyone who reaches it \
         bypasses access control",
        "set raftTlsMode to permissive, preferred, then enforcing, with a rolling restart each";
    certificate_expired(subject, setting):
        "the certificate '{subject}' in {setting} has expired",
        "replace the file, which needs no restart; mqadmin initSecurity --renew reissues its host \
         certificates";
    certificate_expiring(subject, setting, days):
        "the certificate '{subject}' in {setting} expires within {days} day(s)",
        "replace the file, which needs no restart; mqadmin initSecurity --renew reissues its host \
         certificates";
    security_warning(warning):
        "{warning}",
        "change that setting or file";
    security_differs(group, setting, values):
        "the members of {group} differ in {setting}: {values}",
        "give all members the same settings and files: clients can use any of them";
    users_differ(cluster, values):
        "the broker groups of {cluster} differ in users and policies: {values}",
        "mqadmin syncMetadata -f BROKERNAME copies them, and with --dry-run compares them";
    locked_out(addresses, cause, remedy):
        "cannot check {addresses}: {cause}",
        "{remedy}";
    plain_connections(count):
        "{count} connection(s) without TLS",
        "move these clients to TLS, then set tls.server.mode=enforcing";
    tls_optional():
        "connections without TLS are accepted, and there is none now",
        "set tls.server.mode=enforcing";
    no_authorization():
        "every authenticated user has all permissions",
        "create policies with mqadmin createAcl, then set authorizationEnabled=true";
    nameserver_unchecked(addresses):
        "the security of nameserver {addresses} was not checked: it has its own accounts, and \
         does not accept this user",
        "to check it too, run doctor with an account of its namesrvAclFile";

    // Quotas
    quota_inert(group, address, report) from "quotaInert":
        "{group} at {address}: {report}",
        "turn on authenticationEnabled, or remove the quota with deleteQuota";
    quota_rejects(group, address, report) from "quotaRejects":
        "{group} at {address}: {report}",
        "raise the rate with updateQuota, or have its producers keep fewer sends in flight";

    // Deduplication
    dedup_full(group, address, report) from "dedupFull":
        "{group} at {address}: {report}",
        "at the limit, new messages to these topics are rejected: raise dedupMemoryMax with \
         updateBrokerConfig, or shorten the window";
    dedup_trimmed(group, address, report) from "dedupTrimmed":
        "{group} at {address}: {report}",
        "keep messages for longer than the window: raise fileReservedTime, or enlarge the disks";
    dedup_windows_differ(topic, windows, longest):
        "the broker groups of topic {topic} differ in {WINDOW}: {windows}",
        "mqadmin alterTopic -c CLUSTER -t {topic} -a +{WINDOW}={longest}";
    dedup_spread(topic, groups):
        "topic {topic} has {WINDOW} in {groups} broker groups; a remoting producer retries in \
         another group, which stores the duplicate",
        "keep the topic in one broker group, send to a fixed queue, or use a gRPC client";

    // Lite topics
    lite_topics_near_limit(group, address, report) from "liteTopicsNearLimit":
        "{group} at {address}: {report}",
        "at the limit, new names are rejected: set lite.topic.expiration, or raise \
         maxLmqConsumeQueueNum with enableLmqQuota";
    lite_subscriptions_near_limit(group, address, report) from "liteSubscriptionsNearLimit":
        "{group} at {address}: {report}",
        "at the limit, new ones are rejected: have clients unsubscribe, or raise \
         maxLiteSubscriptionCount";
    lite_overflow(group, address, report) from "liteOverflow":
        "{group} at {address}: {report}",
        "add consumers, or raise liteActiveMax; until then the group's lag is understated in \
         metrics and lists";
    lite_fault(group, address, report) from "liteFault":
        "{group} at {address}: {report}",
        "see the leader's log; the messages are stored, and are delivered once the cause is gone";
    lite_parent_missing(consumer_group, topic):
        "consumer group {consumer_group} is bound to topic {topic}, which has no route",
        "create the parent with updateTopic -a +message.type=LITE, or correct {BIND_TOPIC} with \
         alterSubGroup";
    lite_parent_not_lite(consumer_group, topic):
        "consumer group {consumer_group} is bound to topic {topic}, whose message type is not \
         LITE",
        "create the parent with updateTopic -a +message.type=LITE, or correct {BIND_TOPIC} with \
         alterSubGroup";

    // Archive and backup
    archive_unchecked(group):
        "the archive's uploads of {group} were not checked: no leader has responded",
        "run mqadmin archiveStatus once the broker group has a leader";
    archive_upload_fails(group, cause):
        "the leader of {group} fails to write to the archive: {cause}",
        "check the bucket, and the member's archive keys; until then the log is not trimmed, and \
         a full disk rejects sends";
    archive_behind(group, seconds):
        "a segment of {group} has waited {seconds} s for the archive",
        "raise archiveRateMax, or check the bandwidth to the bucket; the log is not trimmed \
         meanwhile";
    archive_bad_objects(group, count, first):
        "{group} cannot read {count} archived object(s): {first}",
        "restore the objects from a copy or an earlier version; or skip their messages with \
         resetOffsetByTime or purgeTopic -e";
    archive_many_queues(group, queues, limit):
        "{group} archives {queues} queues, so its state grows quickly",
        "archive at most {limit} queues per broker group: choose topics with reserve.time";
    archive_feature_level(group, level, needed):
        "{group} has archiveUrl, but archives nothing at feature level {level}",
        "upgrade all members, and let raftFeatureLevelMax allow {needed}";
    archive_partly_configured(group):
        "only some members of {group} have archiveUrl, so it archives nothing",
        "set archiveUrl on all members, and restart them one by one";
    archive_url_missing(group, address):
        "{group} has an archive, but its member at {address} has no archiveUrl",
        "set archiveUrl there and restart it; to discard the history instead: mqadmin \
         detachArchive";
    archive_unusable(group, address, cause):
        "the member of {group} at {address} cannot use the archive: {cause}",
        "check the bucket, and the member's archive keys; if the archive is permanently lost: \
         mqadmin detachArchive";
    archive_former_prefix(group, prefix):
        "{group} has left the prefix {prefix}, which is still in the bucket",
        "delete it once archiveStatus shows no inherited packs, and you need no backup or salvage \
         from it; keep it while the original of a restore, takeover or copy may still run";
    archive_versioned(group):
        "the bucket of {group} is versioned, so deleted messages and passwords stay in it",
        "unless it has one, add a lifecycle rule for noncurrent versions and expired delete markers";
    archive_dropped(group, count):
        "{group} has dropped {count} message(s) before they were archived",
        "enlarge the disks to outlast an outage of the bucket, or turn off archiveDropWhenFull";
    backup_fails(group, cause):
        "the continuous backup of {group} fails: {cause}",
        "check the bucket, and the member's archive keys; until then the log is not trimmed, and \
         a full disk rejects sends";
    backup_behind(group, seconds):
        "the continuous backup of {group} is {seconds} s behind",
        "check the bandwidth to the bucket; a restore would lose that much";

    // Standby regions
    other_log(group, address, report) from "otherLog":
        "{group} at {address}: {report}",
        "if a standby has the original log, stop the new members and take over with the standby";
    absent_after_takeover(member, group, region):
        "n{member} of {group} in {region} is absent after a takeover",
        "do not wipe or replace it yet: if its log says that it is fenced, it has acknowledged \
         messages that storetool salvage recovers";
    standby_behind(member, group, region, seconds):
        "standby n{member} of {group} in {region} is {seconds} s behind",
        "check the link between the regions, and that member's disk and log";
    standby_clock(member, group, seconds):
        "the clock of standby n{member} of {group} is off by {seconds} s",
        "check NTP: after a takeover, timers and retention follow that region's clocks";
    standby_alone(member, group, region, regions):
        "standby n{member} of {group} is the only member in region '{region}'; the regions are \
         {regions}",
        "if its regionId is mistyped, correct it and restart that member; otherwise add members \
         to its region";
    switchover_running(group, region, progress):
        "broker group {group} is switching to {region}: {progress}",
        "wait, or cancel it with switchRegion to the old region";
    lag_limit_suspended(group):
        "standbyLagMax of broker group {group} is suspended",
        "it applies once a majority of the standby has caught up";
    regions_without_tls(group):
        "broker group {group} replicates between regions without raftTlsMode=enforcing",
        "anyone who reaches its Raft port can read all messages and passwords, and take it over";

    // Topic links
    link_diverged(link, group, queues):
        "link {link} in {group}: the source of {queues} queue(s) was rewound",
        "see linkStatus -l {link}, and choose with resetLink where they continue";
    link_fails(link, group, cause):
        "link {link} in {group}: {cause}",
        "see linkStatus -l {link}; the link continues when the cause is removed";
    link_behind(link, group, seconds):
        "link {link} in {group} is {seconds} s behind",
        "see linkStatus -l {link}; check the bandwidth and the source's maxTransfer… keys";
    link_differs(link, group):
        "link {link} is missing or has other settings in {group}",
        "repeat updateLink -l {link}, with its password if it has one";
    link_skipped(link, group, count):
        "link {link} in {group} has skipped {count} message(s)",
        "see linkStatus -l {link}; keep messages in the source for longer";
    link_warning(link, group, warning):
        "link {link} in {group}: {warning}",
        "see linkStatus -l {link}";
    link_paused(link, group):
        "link {link} in {group} is paused",
        "resume it with updateLink --paused false";
    adoption_fails(group, cause):
        "the adoption of {group}: {cause}",
        "see adoptBroker";
    group_is_rocketmq(group):
        "broker group {group} runs RocketMQ, so its members and replication were not checked",
        "use RocketMQ's own tools, or move it with adoptBroker -g {group}";
    adoption_unfinished(group, stage):
        "the adoption of {group} is in stage {stage}",
        "keep the old brokers running until adoptBroker -g {group} --to finish succeeds";

    // Scaling
    resize_stuck(topic, group):
        "the resize of topic {topic} is stuck in {group}",
        "scalingStatus shows why; repeat resizeTopic, or if a broker group is lost, add --force";
    layouts_differ(topic):
        "the broker groups disagree on the queues of the ordered topic {topic}",
        "its keys may be reordered or rejected: run resizeTopic";
    metadata_differs(group, source, count, items):
        "broker group {group} differs from {source} in {count} item(s): {items}",
        "check mqadmin syncMetadata -f {source} --dry-run, and run it from the group with the \
         correct settings";
    group_retiring(group):
        "broker group {group} is retiring",
        "repeat retireBrokerGroup until it succeeds, or add --cancel";
    resize_running(topic, group):
        "topic {topic} is being resized in {group}",
        "scalingStatus shows what it waits for";
}
