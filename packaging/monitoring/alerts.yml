# Alert rules for Prometheus. docs/operations/monitoring.md says what to do for each.
#
# RaftNodeDown needs a scrape job with the name raft, as in prometheus.yml beside this file.
groups:
  - name: raft
    rules:
      - alert: RaftNoQuorum
        # Nodes before 0.5.0 have only raft_has_leader. A node that is down counts as 0, also for an hour after
        # service discovery has dropped it.
        expr: >-
          max by (job) (raft_has_quorum or raft_has_leader or 0 * up{job="raft"} or 0 * max_over_time(raft_has_leader[1h]))
          == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ $labels.job }} reports a quorum: the cluster accepts no writes"
      - alert: RaftNoFailureTolerance
        # One or two voters never tolerate a failure.
        expr: max by (job) (raft_failure_tolerance and raft_voters > 2) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} loses its quorum if one more voter fails"
      - alert: RaftNodeDown
        expr: up{job="raft"} == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not responding"
      - alert: RaftNoLeader
        expr: raft_has_leader == 0
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no leader: it accepts no writes"
      - alert: RaftNodeFailed
        expr: raft_failed == 1 or raft_diverged == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has failed"
      - alert: RaftNodeRestarts
        expr: resets(raft_uptime_seconds[1h]) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times within an hour"
      - alert: RaftPeerUnreachable
        expr: raft_peer_reachable == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The leader has no contact with {{ $labels.peer }}"
      - alert: RaftPeerLags
        expr: raft_peer_lag_entries > 10000
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.peer }} is {{ $value }} entries behind the leader"
      - alert: RaftLeaderChanges
        # A rolling restart can replace the leader once for each member.
        expr: increase(raft_leader_changes_total[15m]) > 8
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} new leaders in 15 minutes"
      - alert: RaftSlowWrites
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(raft_commit_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 write latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}"
      - alert: RaftSlowDisk
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(raft_fsync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 fsync latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}"
      - alert: RaftDiskHangs
        expr: raft_disk_hangs == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "The disk of {{ $labels.instance }} is not responding"
      - alert: RaftMachineHangs
        expr: raft_problem{code=~"machine_hung|object_failed"} == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "The state machine of {{ $labels.instance }} is not responding"
      - alert: RaftDiskFull
        expr: raft_disk_full == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a full disk, or has reached a limit on files"
      - alert: RaftSnapshotFailed
        expr: raft_snapshot_failed == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write a snapshot: its log grows"
      - alert: RaftBusy
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(raft_turn_seconds_bucket[5m]))) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The p99 event-loop iteration of {{ $labels.instance }} takes {{ $value | humanizeDuration }}"
      - alert: RaftErrors
        expr: >-
          sum by (instance) (rate(raft_http_requests_total{status="5xx"}[5m]))
          / sum by (instance) (rate(raft_http_requests_total[5m])) > 0.05
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} fails {{ $value | humanizePercentage }} of its requests"
      - alert: RaftOverloaded
        expr: sum by (instance) (rate(raft_http_responses_total{code="429"}[5m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} rejects {{ $value | humanize }} requests per second"
      - alert: RaftNearLimit
        # The sessions stay at their limit. What limits a single request says nothing about the next one.
        expr: raft_limit_used{limit!~"sessions|head_.*|body_.*"} / raft_limit > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its limit {{ $labels.limit }}"
      - alert: RaftCertificateExpires
        expr: (raft_certificate_expiry_timestamp_seconds > 0) - time() < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
      - alert: RaftMixedReleases
        expr: count by (job) (count by (job, version) (raft_node_info)) > 1
        for: 1d
        labels: { severity: warning }
        annotations:
          summary: "The nodes have run {{ $value }} different releases for a day"
      - alert: RaftNotWell
        # The codes that other alerts stand for are left out, and link_slow, which is normal between regions.
        expr: >-
          raft_problem{code!~"peer_unreachable|peer_silent|lagging|failed|diverged|peer_diverged|disk_.*|machine_hung|object_failed|link_slow|writes_slow|snapshot_failed|near_limit|mixed_releases|certificate_expires"}
          == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }} about {{ or $labels.member \"the cluster\" }}"
