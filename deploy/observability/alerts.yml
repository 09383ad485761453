# Alert rules for Prometheus: few, and each says what to do. See docs/metrics.md.
# Aggregations keep the labels that tell apart equally named groups of different clusters.
groups:
  - name: raftmq
    rules:
      - alert: RaftMQNoLeader
        # Members that are down or starting have no raftmq_raft_serving, so groups are remembered.
        expr: >-
          max by (cluster, namespace, job, release, group) (max_over_time(raftmq_member_up[1d]))
          unless max by (cluster, namespace, job, release, group) (raftmq_raft_serving) == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.group }} has no leader: sends fail"
          action: "Start the members that are down; a majority must be running and able to reach each other. /readyz of a running member lists the voters that it can reach."

      - alert: RaftMQGroupAbsent
        # One nameserver that has a member shows that the group runs.
        expr: >-
          max by (cluster, namespace, job, release, broker_name)
          (raftmq_namesrv_broker_group_registered) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "No member of {{ $labels.broker_name }} is registered: its messages are unreachable"
          action: "Start its members. If the group was retired or renamed, run mqadmin forgetBrokerGroup -g {{ $labels.broker_name }}."

      - alert: RaftMQDown
        expr: up{job="raftmq"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is down or unreachable"
          action: "Check the process and the end of its log, and start it. Until then, its groups tolerate one failure fewer."

      - alert: RaftMQMemberImpaired
        # Smoothed, so that a member that recovers for moments does not reset the alert.
        expr: avg_over_time(raftmq_member_trouble[2m]) > 0.5
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Member n{{ $labels.member }} of {{ $labels.group }} at {{ $labels.instance }} is impaired: {{ $labels.cause }}"
          action: "mqadmin doctor and the member's /readyz describe the cause. Check its disk, and its links to the other members with full-size packets."

      - alert: RaftMQMemberBehind
        expr: raftmq_raft_member_silent_seconds > 30 or raftmq_raft_member_lag_entries > 100000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Member {{ $labels.member }} of {{ $labels.group }} is lagging behind its leader"
          action: "Check its process, its disk (RaftMQSlowFlush) and the network between the members. It catches up automatically."

      - alert: RaftMQMemberDoesNotVote
        expr: raftmq_raft_voting == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The member of {{ $labels.group }} at {{ $labels.instance }} does not vote"
          action: "It may lack entries that it acknowledged, and votes again once it has caught up with a leader. mqadmin brokerStatus shows its progress."

      - alert: RaftMQElectsOften
        expr: changes(raftmq_raft_term[15m]) > 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.group }} had more than four elections within 15 minutes"
          action: "Check for disk stalls, CPU starvation and packet loss."

      - alert: RaftMQDiskFull
        expr: raftmq_log_full == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} rejects sends to {{ $labels.group }}: its disk is full"
          action: "Free space, enlarge the disk, or shorten the retention (fileReservedTime)."

      - alert: RaftMQDiskFillsUp
        expr: raftmq_disk_free_bytes / raftmq_disk_size_bytes < 0.15
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has less than 15% free space on its {{ $labels.disk }} disk"
          action: "Find out what uses the space. The broker first deletes its oldest messages, then rejects sends."

      - alert: RaftMQSlowFlush
        expr: histogram_quantile(0.99, rate(raftmq_log_flush_duration_seconds_bucket[5m])) > 0.2
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The p99 flush latency exceeds 200 ms at {{ $labels.instance }}"
          action: "Sends wait for a majority of the disks. Check this disk for other load and for hardware errors."

      - alert: RaftMQLogDamaged
        expr: raftmq_log_damaged_places > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The commit log of {{ $labels.group }} at {{ $labels.instance }} has unrepaired corruption"
          action: "Repair needs the other members: check that they are running. Replace the disk."

      - alert: RaftMQSendsFail
        expr: >
          sum by (cluster, namespace, job, release, group) (rate(raftmq_send_duration_seconds_count{outcome="failed"}[5m]))
          / sum by (cluster, namespace, job, release, group) (rate(raftmq_send_duration_seconds_count[5m])) > 0.01
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "More than 1% of sends to {{ $labels.group }} fail"
          action: "The outcome label of raftmq_requests_total shows the cause. MESSAGE_ILLEGAL and TOPIC_NOT_EXIST are producer errors."

      - alert: RaftMQConsumerProblem
        # RaftMQConsumersBehind covers groups that are only offline.
        expr: raftmq_consumer_problem{cause!="consumers_offline",cause!="(others)"} > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Consumer group {{ $labels.consumer_group }} has the problem {{ $labels.cause }}"
          action: "mqadmin diagnose -g {{ $labels.consumer_group }} names the evidence and the remedy."

      - alert: RaftMQConsumersBehind
        expr: raftmq_consumer_lag_seconds > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.consumer_group }} has a backlog in {{ $labels.topic }} that is more than 15 minutes old"
          action: "mqadmin consumerProgress -g {{ $labels.consumer_group }} shows the queues. Start more consumers, or check why they fail."

      - alert: RaftMQDeadLetters
        # All members report the same age, so a restart or a leader change does not end the alert.
        expr: >-
          min by (cluster, namespace, job, release, group, consumer_group)
          (raftmq_dead_letter_age_seconds) < 3600
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.consumer_group }} has new dead letters in {{ $labels.group }} within the last hour"
          action: "mqadmin printMsg -t %DLQ%{{ $labels.consumer_group }} shows them. Fix the consumer, and resend them before retention deletes them."

      - alert: RaftMQDelayedMessagesLate
        expr: raftmq_timers_late_seconds > 60
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Delayed messages and retries of {{ $labels.group }} are delivered more than a minute late"
          action: "The leader delivers them: check that there is one (RaftMQNoLeader) and that its disk is not full."

      - alert: RaftMQClockSkew
        expr: abs(raftmq_clock_skew_seconds) > 5
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the group time of {{ $labels.group }}"
          action: "Check NTP on this host. The group ignores wrong clocks only while they are a minority."

      - alert: RaftMQCertificateExpires
        expr: >-
          (raftmq_tls_certificate_expiry_seconds or raftmq_namesrv_tls_certificate_expiry_seconds)
          - time() < 14 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A certificate of {{ $labels.instance }} expires within 14 days, or has expired"
          action: "mqadmin doctor names it, and any failed reload. Replace the file; it is reloaded without a restart."

      - alert: RaftMQAccessRejected
        expr: >-
          sum by (cluster, namespace, job, release, instance, reason)
          (rate(raftmq_access_rejected_total[5m]) or rate(raftmq_namesrv_access_rejected_total[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has been rejecting requests for 15 minutes, or would outside audit mode: {{ $labels.reason }}"
          action: "The server's log names the client's address and the cause. Correct its credentials or its policy, or block the address."

      - alert: RaftMQStandbyBehind
        # The leader and the member itself both report it.
        expr: max by (cluster, namespace, job, release, group, region, member) (raftmq_standby_lag_seconds) > 30
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Standby n{{ $labels.member }} of {{ $labels.group }} in {{ $labels.region }} is more than 30 s behind"
          action: "A takeover would lose that much. Check the link between the regions, and that member's disk and log."

      - alert: RaftMQMemberFenced
        expr: raftmq_fenced == 1
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has entries of {{ $labels.group }} that a takeover has left behind"
          action: "Stop it, and recover its messages with storetool salvage."

      - alert: RaftMQLinkBehind
        expr: (raftmq_link_lag_seconds > 60 or raftmq_link_failing == 1) unless raftmq_link_paused == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Link {{ $labels.link }} of {{ $labels.group }} fails, or is more than a minute behind"
          action: "mqadmin linkStatus names the cause. A queue whose source was rewound waits for resetLink."

      - alert: RaftMQLinkSkipped
        # Only the leader has the series, and the next one continues its count.
        expr: >-
          max by (cluster, namespace, job, release, group, link) (raftmq_link_skipped_total)
          > min by (cluster, namespace, job, release, group, link) (min_over_time(raftmq_link_skipped_total[1h]))
        labels:
          severity: warning
        annotations:
          summary: "Link {{ $labels.link }} of {{ $labels.group }} has skipped messages within the last hour"
          action: "mqadmin linkStatus -l names the offsets. Keep messages in the source for longer."

      - alert: RaftMQQuotaRejects
        expr: rate(raftmq_quota_rejected_sends_total[2m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The quota for {{ $labels.subject }} in {{ $labels.group }} keeps rejecting sends"
          action: "Raise it with mqadmin updateQuota, or reduce its producers' in-flight sends."

      - alert: RaftMQResizeStuck
        expr: max by (group) (raftmq_topics_fenced) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A resize keeps rejecting a topic's sends in {{ $labels.group }}"
          action: "mqadmin scalingStatus names the broker group that it waits for. Start that one."

      - alert: RaftMQArchiveFailing
        expr: raftmq_archive_bucket_failing == 1 or raftmq_archive_upload_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot use the archive of {{ $labels.group }}"
          action: "mqadmin archiveStatus names the cause. The log is not trimmed meanwhile, so the disks fill up."

      - alert: RaftMQArchiveBehind
        # A member that lags has not applied the latest uploads.
        expr: min by (cluster, namespace, job, release, group) (raftmq_archive_backlog_seconds) > 900
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A segment of {{ $labels.group }} has waited more than 15 minutes for the archive"
          action: "Raise archiveRateMax, or check the bandwidth to the bucket."

      - alert: RaftMQArchiveObjectBad
        expr: max by (cluster, namespace, job, release, group) (raftmq_archive_bad_objects) > 0
        labels:
          severity: warning
        annotations:
          summary: "Consumers of {{ $labels.group }} wait for an archived object that is missing or corrupt"
          action: "mqadmin archiveStatus names it. Restore it, or skip its messages with resetOffsetByTime."

      - alert: RaftMQArchiveDropped
        # The count is replicated and survives restarts.
        expr: max by (cluster, namespace, job, release, group) (delta(raftmq_archive_dropped_messages_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.group }} has dropped messages before they were archived, within the last hour"
          action: "Restore the bucket. Enlarge the disks, or turn off archiveDropWhenFull."

      - alert: RaftMQBackupBehind
        expr: >-
          max by (cluster, namespace, job, release, group) (raftmq_backup_failing == 1
          or (raftmq_backup_backlog_bytes > 0 and time() - raftmq_backup_latest_timestamp_seconds > 120))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The continuous backup of {{ $labels.group }} fails, or is more than 2 minutes behind"
          action: "A restore would lose that much. mqadmin archiveStatus names the cause."

      - alert: RaftMQLimitNear
        expr: raftmq_limit_usage_ratio >= 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.group }} at {{ $labels.instance }} has reached 90% of its limit on {{ $labels.limit }}"
          action: "mqadmin doctor names the remedy."

      - alert: RaftMQLiteLimitNear
        expr: >-
          sum by (cluster, namespace, job, release, group) (raftmq_lite_topics)
          >= 0.9 * max by (cluster, namespace, job, release, group) (raftmq_lite_topics_limit)
          or sum by (cluster, namespace, job, release, group) (raftmq_lite_subscriptions)
          >= 0.9 * max by (cluster, namespace, job, release, group) (raftmq_lite_subscriptions_limit)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.group }} has reached 90% of its limit of lite topics or of their subscriptions"
          action: "mqadmin doctor names the limit. Set lite.topic.expiration, have clients unsubscribe, or raise it."

      - alert: RaftMQLiteTopicsFailing
        expr: max by (cluster, namespace, job, release, group) (raftmq_lite_failing_parents) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "New messages in {{ $labels.group }} do not reach their lite topics"
          action: "mqadmin doctor names the parent and the cause. The messages are stored, and are delivered once it is gone."
