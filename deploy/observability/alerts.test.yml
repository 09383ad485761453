# promtool test rules alerts.test.yml
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'raftmq_member_up{group="healthy",instance="a"}', values: 1x10}
      - {series: 'raftmq_member_up{group="healthy",instance="b"}', values: 1x10}
      - {series: 'raftmq_raft_serving{group="healthy",instance="a"}', values: 1x10}
      - {series: 'raftmq_raft_serving{group="healthy",instance="b"}', values: 0x10}
      - {series: 'raftmq_member_up{group="leaderless"}', values: 1x10}
      - {series: 'raftmq_raft_serving{group="leaderless"}', values: 0x10}
      - {series: 'raftmq_member_up{group="down"}', values: 1 1 stale}
      - {series: 'raftmq_raft_serving{group="down"}', values: 1 1 stale}
      - {series: 'raftmq_member_up{group="starting"}', values: 0x10}
    promql_expr_test:
      - expr: sum by (group) (ALERTS{alertname="RaftMQNoLeader",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{group="down"}', value: 1}
          - {labels: '{group="leaderless"}', value: 1}
          - {labels: '{group="starting"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'raftmq_member_up{group="a",namespace="staging"}', values: 1x10}
      - {series: 'raftmq_raft_serving{group="a",namespace="staging"}', values: 1x10}
      - {series: 'raftmq_member_up{group="a",namespace="production"}', values: 1x10}
      - {series: 'raftmq_raft_serving{group="a",namespace="production"}', values: 0x10}
    promql_expr_test:
      - expr: sum by (namespace) (ALERTS{alertname="RaftMQNoLeader",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{namespace="production"}', value: 1}

  # Two clusters with equally named groups and pods, of which only production is in trouble.
  - interval: 1m
    input_series:
      - {series: 'raftmq_send_duration_seconds_count{group="a",release="staging",outcome="stored"}', values: 0+100000x30}
      - {series: 'raftmq_send_duration_seconds_count{group="a",release="production",outcome="failed"}', values: 0+10x30}
      - {series: 'raftmq_log_flush_duration_seconds_bucket{group="a",instance="a-0",release="staging",le="0.1"}', values: 0+100000x30}
      - {series: 'raftmq_log_flush_duration_seconds_bucket{group="a",instance="a-0",release="staging",le="1"}', values: 0+100000x30}
      - {series: 'raftmq_log_flush_duration_seconds_bucket{group="a",instance="a-0",release="staging",le="+Inf"}', values: 0+100000x30}
      - {series: 'raftmq_log_flush_duration_seconds_bucket{group="a",instance="a-0",release="production",le="0.1"}', values: 0x30}
      - {series: 'raftmq_log_flush_duration_seconds_bucket{group="a",instance="a-0",release="production",le="1"}', values: 0+10x30}
      - {series: 'raftmq_log_flush_duration_seconds_bucket{group="a",instance="a-0",release="production",le="+Inf"}', values: 0+10x30}
      - {series: 'raftmq_access_rejected_total{instance="a-0",release="staging"}', values: 0x30}
      - {series: 'raftmq_access_rejected_total{instance="a-0",release="production"}', values: 0+10x30}
    promql_expr_test:
      - expr: count by (alertname, release) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="RaftMQAccessRejected",release="production"}', value: 1}
          - {labels: '{alertname="RaftMQSendsFail",release="production"}', value: 1}
          - {labels: '{alertname="RaftMQSlowFlush",release="production"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'raftmq_dead_letter_age_seconds{consumer_group="first",instance="a"}', values: _x10 5}
      - {series: 'raftmq_dead_letter_age_seconds{consumer_group="recent",instance="a"}', values: 0+60x5 stale}
      - {series: 'raftmq_dead_letter_age_seconds{consumer_group="recent",instance="b"}', values: 0+60x10}
      - {series: 'raftmq_dead_letter_age_seconds{consumer_group="recent",instance="c"}', values: 0+60x10}
      - {series: 'raftmq_dead_letter_age_seconds{consumer_group="old",instance="a"}', values: 3300+60x10}
    promql_expr_test:
      - expr: count by (consumer_group) (ALERTS{alertname="RaftMQDeadLetters",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{consumer_group="first"}', value: 1}
          - {labels: '{consumer_group="recent"}', value: 1}

  - interval: 15s
    input_series:
      - {series: 'raftmq_member_trouble{member="0",cause="sends"}', values: 0x38 1 1}
      - {series: 'raftmq_member_trouble{member="1",cause="blocked"}', values: 0x20 1x19}
      - {series: 'raftmq_member_trouble{member="1",cause="disk"}', values: 1x20 0x19}
      - {series: 'raftmq_member_trouble{member="2",cause="replication"}', values: 1x37 0 1 1}
    promql_expr_test:
      - expr: sum by (member, cause) (ALERTS{alertname="RaftMQMemberImpaired",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{member="1",cause="blocked"}', value: 1}
          - {labels: '{member="2",cause="replication"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'raftmq_namesrv_broker_group_registered{broker_name="dead",instance="a"}', values: 1 0x9}
      - {series: 'raftmq_namesrv_broker_group_registered{broker_name="dead",instance="b"}', values: 1 0x9}
      - {series: 'raftmq_namesrv_broker_group_registered{broker_name="dead",namespace="other"}', values: 1x10}
      - {series: 'raftmq_namesrv_broker_group_registered{broker_name="at-one",instance="a"}', values: 1x10}
      - {series: 'raftmq_namesrv_broker_group_registered{broker_name="at-one",instance="b"}', values: 0x10}
      - {series: 'raftmq_namesrv_broker_group_registered{broker_name="forgotten"}', values: 0x7 stale}
      - {series: 'raftmq_namesrv_broker_group_registered{broker_name="restarting"}', values: 1x9 0}
    promql_expr_test:
      - expr: sum by (broker_name) (ALERTS{alertname="RaftMQGroupAbsent",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{broker_name="dead"}', value: 1}

  # The tests' clock starts at 0, and 14 days are 1209600 s.
  - interval: 1m
    input_series:
      - {series: 'raftmq_tls_certificate_expiry_seconds{setting="valid"}', values: 1300000x30}
      - {series: 'raftmq_tls_certificate_expiry_seconds{setting="expiring"}', values: 1200000x30}
      - {series: 'raftmq_tls_certificate_expiry_seconds{setting="expired"}', values: 60x30}
      - {series: 'raftmq_tls_certificate_expiry_seconds{setting="renewed"}', values: 60x20 9000000x9}
      - {series: 'raftmq_namesrv_tls_certificate_expiry_seconds', values: 60x30}
      - {series: 'raftmq_namesrv_access_rejected_total{reason="nameserver"}', values: 0+2x30}
      - {series: 'raftmq_access_rejected_total{reason="never"}', values: 0x30}
      - {series: 'raftmq_access_rejected_total{reason="once"}', values: 0x26 1000x3}
      - {series: 'raftmq_access_rejected_total{reason="ended"}', values: 0+10x20 200x9}
      - {series: 'raftmq_access_rejected_total{reason="continuing"}', values: 0+2x30}
    promql_expr_test:
      - expr: sum by (setting) (ALERTS{alertname="RaftMQCertificateExpires",alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{}', value: 1}
          - {labels: '{setting="expired"}', value: 1}
          - {labels: '{setting="expiring"}', value: 1}
      - expr: sum by (reason) (ALERTS{alertname="RaftMQAccessRejected",alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{reason="continuing"}', value: 1}
          - {labels: '{reason="nameserver"}', value: 1}

  - interval: 1m
    input_series:
      - {series: 'raftmq_link_lag_seconds{link="current"}', values: 1x10}
      - {series: 'raftmq_link_lag_seconds{link="late"}', values: 0+60x10}
      - {series: 'raftmq_link_lag_seconds{link="paused"}', values: 0+60x10}
      - {series: 'raftmq_link_paused{link="paused"}', values: 1x10}
      - {series: 'raftmq_link_failing{link="failing"}', values: 1x10}
      - {series: 'raftmq_link_skipped_total{link="current"}', values: 7x10}
      - {series: 'raftmq_link_skipped_total{link="trimmed",instance="a"}', values: 0x4 stale}
      - {series: 'raftmq_link_skipped_total{link="trimmed",instance="b"}', values: _x5 7x5}
    promql_expr_test:
      - expr: sum by (alertname, link) (ALERTS{alertname=~"RaftMQLink.*",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RaftMQLinkBehind",link="failing"}', value: 1}
          - {labels: '{alertname="RaftMQLinkBehind",link="late"}', value: 1}
          - {labels: '{alertname="RaftMQLinkSkipped",link="trimmed"}', value: 1}

  - name: regions
    interval: 1m
    input_series:
      - {series: 'raftmq_standby_lag_seconds{member="3"}', values: 1x10}
      - {series: 'raftmq_standby_lag_seconds{member="4",instance="a"}', values: 0+60x10}
      - {series: 'raftmq_standby_lag_seconds{member="4",instance="b"}', values: 0+60x10}
      - {series: 'raftmq_fenced{member="0"}', values: 1x10}
      - {series: 'raftmq_fenced{member="3"}', values: 0x10}
    promql_expr_test:
      - expr: sum by (alertname, member) (ALERTS{alertname=~"RaftMQStandby.*|.*Fenced",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RaftMQStandbyBehind",member="4"}', value: 1}
          - {labels: '{alertname="RaftMQMemberFenced",member="0"}', value: 1}

  - name: consumers
    interval: 1m
    input_series:
      - {series: 'raftmq_consumer_problem{cause="queue_blocked"}', values: 1x10}
      - {series: 'raftmq_consumer_problem{cause="consumers_offline"}', values: 1x10}
      - {series: 'raftmq_consumer_problem{cause="(others)"}', values: 0x10}
    promql_expr_test:
      - expr: sum by (cause) (ALERTS{alertname="RaftMQConsumerProblem",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{cause="queue_blocked"}', value: 1}

  - name: quotas
    interval: 1m
    input_series:
      - {series: 'raftmq_quota_rejected_sends_total{subject="User:calm"}', values: 7x10}
      - {series: 'raftmq_quota_rejected_sends_total{subject="User:flood"}', values: 0+60x10}
    promql_expr_test:
      - expr: sum by (subject) (ALERTS{alertname="RaftMQQuotaRejects",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{subject="User:flood"}', value: 1}

  - name: resizes
    interval: 1m
    input_series:
      - {series: 'raftmq_topics_fenced{group="brief"}', values: 0x9 1}
      - {series: 'raftmq_topics_fenced{group="stuck"}', values: 1x10}
    promql_expr_test:
      - expr: sum by (group) (ALERTS{alertname="RaftMQResizeStuck",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{group="stuck"}', value: 1}

  - name: archive
    interval: 1m
    input_series:
      - {series: 'raftmq_archive_bucket_failing{group="healthy"}', values: 0x20}
      - {series: 'raftmq_archive_upload_failing{group="healthy"}', values: 0x18 1 1}
      - {series: 'raftmq_archive_backlog_seconds{group="healthy",instance="a"}', values: 5x20}
      - {series: 'raftmq_archive_backlog_seconds{group="healthy",instance="b"}', values: 2000x20}
      - {series: 'raftmq_archive_bad_objects{group="healthy"}', values: 0x20}
      - {series: 'raftmq_archive_dropped_messages_total{group="healthy"}', values: 7x20}
      - {series: 'raftmq_backup_backlog_bytes{group="healthy"}', values: 100x20}
      - {series: 'raftmq_backup_latest_timestamp_seconds{group="healthy"}', values: 0+60x20}
      - {series: 'raftmq_backup_backlog_bytes{group="idle"}', values: 0x20}
      - {series: 'raftmq_backup_latest_timestamp_seconds{group="idle"}', values: 60x20}
      - {series: 'raftmq_archive_bucket_failing{group="unreachable"}', values: 1x20}
      - {series: 'raftmq_archive_bucket_failing{group="denied"}', values: 0x20}
      - {series: 'raftmq_archive_upload_failing{group="denied"}', values: 1x20}
      - {series: 'raftmq_backup_failing{group="denied"}', values: 1x20}
      - {series: 'raftmq_archive_backlog_seconds{group="slow"}', values: 600+60x20}
      - {series: 'raftmq_backup_backlog_bytes{group="slow"}', values: 100x20}
      - {series: 'raftmq_backup_latest_timestamp_seconds{group="slow"}', values: 60x20}
      - {series: 'raftmq_archive_bad_objects{group="lost"}', values: 1x20}
      - {series: 'raftmq_archive_dropped_messages_total{group="full"}', values: 0x10 9x9}
    promql_expr_test:
      - expr: sum by (alertname, group) (ALERTS{alertname=~"RaftMQ(Archive|Backup).*",alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RaftMQArchiveFailing",group="unreachable"}', value: 1}
          - {labels: '{alertname="RaftMQArchiveFailing",group="denied"}', value: 1}
          - {labels: '{alertname="RaftMQBackupBehind",group="denied"}', value: 1}
          - {labels: '{alertname="RaftMQArchiveBehind",group="slow"}', value: 1}
          - {labels: '{alertname="RaftMQBackupBehind",group="slow"}', value: 1}
          - {labels: '{alertname="RaftMQArchiveObjectBad",group="lost"}', value: 1}
          - {labels: '{alertname="RaftMQArchiveDropped",group="full"}', value: 1}

  - name: lite topics
    interval: 1m
    input_series:
      - {series: 'raftmq_lite_topics{group="healthy",topic="a"}', values: 80x10}
      - {series: 'raftmq_lite_topics_limit{group="healthy"}', values: 100x10}
      - {series: 'raftmq_lite_failing_parents{group="healthy"}', values: 0x8 1 1}
      - {series: 'raftmq_lite_topics{group="names",topic="a"}', values: 50x10}
      - {series: 'raftmq_lite_topics{group="names",topic="b"}', values: 45x10}
      - {series: 'raftmq_lite_topics_limit{group="names"}', values: 100x10}
      - {series: 'raftmq_lite_subscriptions{group="clients",consumer_group="g"}', values: 9x10}
      - {series: 'raftmq_lite_subscriptions_limit{group="clients"}', values: 10x10}
      - {series: 'raftmq_lite_failing_parents{group="failing"}', values: 1x10}
    promql_expr_test:
      - expr: sum by (alertname, group) (ALERTS{alertname=~"RaftMQLite.*",alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RaftMQLiteLimitNear",group="names"}', value: 1}
          - {labels: '{alertname="RaftMQLiteLimitNear",group="clients"}', value: 1}
          - {labels: '{alertname="RaftMQLiteTopicsFailing",group="failing"}', value: 1}

  - name: a limit alerts from nine tenths on
    interval: 1m
    input_series:
      - {series: 'raftmq_limit_usage_ratio{group="g",limit="topics"}', values: 0.89x10}
      - {series: 'raftmq_limit_usage_ratio{group="g",limit="groups"}', values: 0.9x10}
    promql_expr_test:
      - expr: sum by (alertname, limit) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RaftMQLimitNear",limit="groups"}', value: 1}
