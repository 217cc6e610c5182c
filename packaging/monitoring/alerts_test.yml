# Each alert fires when it should, and not in a healthy cluster: promtool test rules alerts_test.yml
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - name: something is wrong with each figure
    interval: 15s
    input_series:
      - { series: 'up{job="raft", instance="a"}', values: "0x40" }
      - { series: 'raft_has_leader{instance="a"}', values: "0x40" }
      - { series: 'raft_failed{instance="a"}', values: "1x40" }
      - { series: 'raft_uptime_seconds{instance="a"}', values: "60 5 60 5 60 5 60 5+15x32" }
      - { series: 'raft_peer_reachable{instance="b", peer="a"}', values: "0x40" }
      - { series: 'raft_peer_lag_entries{instance="b", peer="a"}', values: "20000x40" }
      - { series: 'raft_leader_changes_total{instance="a"}', values: "0+1x40" }
      - { series: 'raft_limit{instance="a", limit="keys"}', values: "100x40" }
      - { series: 'raft_limit_used{instance="a", limit="keys"}', values: "90x40" }
      - { series: 'raft_disk_hangs{instance="a"}', values: "1x40" }
      - { series: 'raft_disk_full{instance="a"}', values: "1x40" }
      - { series: 'raft_problem{instance="a", code="machine_hung", member="a"}', values: "1x40" }
      - { series: 'raft_problem{instance="b", code="object_failed", member="b"}', values: "1x40" }
      - { series: 'raft_http_requests_total{instance="a", status="2xx"}', values: "0+90x40" }
      - { series: 'raft_http_requests_total{instance="a", status="5xx"}', values: "0+10x40" }
      - { series: 'raft_http_responses_total{instance="a", code="429"}', values: "0+45x40" }
      # Ten days and nine minutes after the tests' first moment; without TLS; in a hundred days.
      - { series: 'raft_certificate_expiry_timestamp_seconds{instance="a"}', values: "864540x40" }
      - { series: 'raft_certificate_expiry_timestamp_seconds{instance="b"}', values: "0x40" }
      - { series: 'raft_certificate_expiry_timestamp_seconds{instance="c"}', values: "8640000x40" }
    alert_rule_test:
      - eval_time: 9m
        alertname: RaftNodeDown
        exp_alerts:
          - exp_labels: { severity: warning, job: raft, instance: a }
            exp_annotations: { summary: "a is not responding" }
      - eval_time: 9m
        alertname: RaftNoLeader
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "a has no leader: it accepts no writes" }
      - eval_time: 9m
        alertname: RaftNodeFailed
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations: { summary: "a has failed" }
      - eval_time: 9m
        alertname: RaftNodeRestarts
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "a restarted 4 times within an hour" }
      - eval_time: 9m
        alertname: RaftPeerUnreachable
        exp_alerts:
          - exp_labels: { severity: warning, instance: b, peer: a }
            exp_annotations: { summary: "The leader has no contact with a" }
      - eval_time: 9m
        alertname: RaftPeerLags
        exp_alerts:
          - exp_labels: { severity: warning, instance: b, peer: a }
            exp_annotations: { summary: "a is 20000 entries behind the leader" }
      - eval_time: 9m
        alertname: RaftLeaderChanges
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "a saw 36 new leaders in 15 minutes" }
      - eval_time: 9m
        alertname: RaftDiskHangs
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations: { summary: "The disk of a is not responding" }
      - eval_time: 9m
        alertname: RaftMachineHangs
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, code: machine_hung, member: a }
            exp_annotations: { summary: "The state machine of a is not responding" }
          - exp_labels: { severity: critical, instance: b, code: object_failed, member: b }
            exp_annotations: { summary: "The state machine of b is not responding" }
      - eval_time: 9m
        alertname: RaftDiskFull
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations: { summary: "a has a full disk, or has reached a limit on files" }
      - eval_time: 9m
        alertname: RaftErrors
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "a fails 10% of its requests" }
      - eval_time: 9m
        alertname: RaftOverloaded
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "a rejects 3 requests per second" }
      - eval_time: 9m
        alertname: RaftNearLimit
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, limit: keys }
            exp_annotations: { summary: "a uses 90% of its limit keys" }
      - eval_time: 9m
        alertname: RaftCertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "The certificate of a expires in 10d 0h 0m 0s" }
  - name: writes, syncs and turns that take long, and a log that only grows
    interval: 1m
    input_series:
      - { series: 'raft_commit_duration_seconds_bucket{instance="a", le="0.5"}', values: "0x30" }
      - { series: 'raft_commit_duration_seconds_bucket{instance="a", le="1"}', values: "0+60x30" }
      - { series: 'raft_commit_duration_seconds_bucket{instance="a", le="+Inf"}', values: "0+60x30" }
      - { series: 'raft_fsync_duration_seconds_bucket{instance="a", le="0.1"}', values: "0x30" }
      - { series: 'raft_fsync_duration_seconds_bucket{instance="a", le="0.2"}', values: "0+60x30" }
      - { series: 'raft_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: "0+60x30" }
      - { series: 'raft_turn_seconds_bucket{instance="a", le="0.05"}', values: "0x30" }
      - { series: 'raft_turn_seconds_bucket{instance="a", le="0.1"}', values: "0+60x30" }
      - { series: 'raft_turn_seconds_bucket{instance="a", le="+Inf"}', values: "0+60x30" }
      - { series: 'raft_snapshot_failed{instance="a"}', values: "1x30" }
      - { series: 'raft_problem{instance="a", code="wiped", member="a"}', values: "1x30" }
      - { series: 'raft_problem{instance="a", code="disk_slow", member="a"}', values: "1x30" }
    alert_rule_test:
      - eval_time: 25m
        alertname: RaftSlowWrites
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "The p99 write latency of a is 995ms" }
      - eval_time: 25m
        alertname: RaftSlowDisk
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "The p99 fsync latency of a is 199ms" }
      - eval_time: 25m
        alertname: RaftBusy
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "The p99 event-loop iteration of a takes 99.5ms" }
      - eval_time: 25m
        alertname: RaftSnapshotFailed
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations: { summary: "a cannot write a snapshot: its log grows" }
      - eval_time: 25m
        alertname: RaftNotWell
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, code: wiped, member: a }
            exp_annotations: { summary: "a reports wiped about a" }
  - name: an upgrade that nobody finished
    interval: 4m
    input_series:
      - { series: 'raft_node_info{job="raft", instance="a", version="1"}', values: "1x400" }
      - { series: 'raft_node_info{job="raft", instance="b", version="2"}', values: "1x400" }
      # Another cluster.
      - { series: 'raft_node_info{job="test", instance="c", version="3"}', values: "1x400" }
    alert_rule_test:
      - eval_time: 26h
        alertname: RaftMixedReleases
        exp_alerts:
          - exp_labels: { severity: warning, job: raft }
            exp_annotations: { summary: "The nodes have run 2 different releases for a day" }
  - name: only an outage of the whole cluster is critical
    interval: 1m
    input_series:
      - { series: 'up{job="raft", instance="a"}', values: "0x10" }
      - { series: 'up{job="raft", instance="b"}', values: "0x10" }
      - { series: 'raft_has_leader{job="deleted", instance="a"}', values: "1 1 stale" }
      - { series: 'raft_has_quorum{job="minority", instance="a"}', values: "0x10" }
      - { series: 'raft_has_leader{job="minority", instance="a"}', values: "1x10" }
      - { series: 'raft_has_quorum{job="partitioned", instance="a"}', values: "0x10" }
      - { series: 'raft_has_quorum{job="partitioned", instance="b"}', values: "1x10" }
      - { series: 'raft_failure_tolerance{job="partitioned", instance="b"}', values: "0x10" }
      - { series: 'raft_voters{job="partitioned", instance="b"}', values: "3x10" }
      - { series: 'raft_has_leader{job="old", instance="a"}', values: "1x10" }
      - { series: 'raft_failure_tolerance{job="single", instance="a"}', values: "0x10" }
      - { series: 'raft_voters{job="single", instance="a"}', values: "1x10" }
      - { series: 'raft_failure_tolerance{job="healthy", instance="a"}', values: "1x10" }
      - { series: 'raft_voters{job="healthy", instance="a"}', values: "3x10" }
    alert_rule_test:
      - eval_time: 9m
        alertname: RaftNoQuorum
        exp_alerts:
          - exp_labels: { severity: critical, job: raft }
            exp_annotations: { summary: "No node of raft reports a quorum: the cluster accepts no writes" }
          - exp_labels: { severity: critical, job: deleted }
            exp_annotations: { summary: "No node of deleted reports a quorum: the cluster accepts no writes" }
          - exp_labels: { severity: critical, job: minority }
            exp_annotations: { summary: "No node of minority reports a quorum: the cluster accepts no writes" }
      - eval_time: 9m
        alertname: RaftNoFailureTolerance
        exp_alerts:
          - exp_labels: { severity: warning, job: partitioned }
            exp_annotations: { summary: "partitioned loses its quorum if one more voter fails" }
