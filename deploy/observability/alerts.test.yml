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
