# promtool test rules monitoring/cluster_alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: an election raises no alert, but a lasting outage does
    interval: 1m
    input_series:
      - series: 'courant_cluster_has_leader{instance="a", job="courant"}'
        values: "1 0 1 1 0 0 0"
    alert_rule_test:
      - eval_time: 1m
        alertname: CourantClusterNoLeader
        exp_alerts: []
      - eval_time: 2m
        alertname: CourantClusterNoLeader
        exp_alerts: []
      - eval_time: 6m
        alertname: CourantClusterNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: courant, instance: a }
            exp_annotations:
              summary: "Node a reaches no leader and rejects clients"

  - name: an offline node raises one alert, even if the leader changes
    interval: 1m
    input_series:
      - series: 'courant_cluster_leader{instance="a", job="courant"}'
        values: "1x2 0x7"
      - series: 'courant_cluster_leader{instance="b", job="courant"}'
        values: "0x2 1x7"
      - series: 'courant_cluster_leader{instance="c", job="courant"}'
        values: "0x10"
      - series: 'courant_cluster_node_online{instance="a", job="courant", node="c:7533"}'
        values: "0x10"
      - series: 'courant_cluster_node_online{instance="b", job="courant", node="c:7533"}'
        values: "0x10"
      - series: 'courant_cluster_node_online{instance="c", job="courant", node="a:7533"}'
        values: "0x10"
    alert_rule_test:
      - eval_time: 4m
        alertname: CourantClusterNodeOffline
        exp_alerts: []
      - eval_time: 6m
        alertname: CourantClusterNodeOffline
        exp_alerts:
          - exp_labels: { severity: warning, job: courant, node: "c:7533" }
            exp_annotations:
              summary: "The leader cannot reach node c:7533"

  - name: lag counts only while the node is online
    interval: 1m
    input_series:
      - series: 'courant_cluster_leader{instance="a", job="courant"}'
        values: "1x20"
      - series: 'courant_cluster_node_online{instance="a", job="courant", node="b:7533"}'
        values: "1x20"
      - series: 'courant_cluster_node_lag_entries{instance="a", job="courant", node="b:7533"}'
        values: "5000x20"
      - series: 'courant_cluster_node_online{instance="a", job="courant", node="c:7533"}'
        values: "0x20"
      - series: 'courant_cluster_node_lag_entries{instance="a", job="courant", node="c:7533"}'
        values: "9000x20"
    alert_rule_test:
      - eval_time: 10m
        alertname: CourantClusterNodeLags
        exp_alerts: []
      - eval_time: 20m
        alertname: CourantClusterNodeLags
        exp_alerts:
          - exp_labels: { severity: warning, job: courant, node: "b:7533" }
            exp_annotations:
              summary: "Node b:7533 is 5000 entries behind the leader"

  - name: the disk, clock and users of a node are checked
    interval: 1m
    input_series:
      - series: 'courant_cluster_leader{instance="a", job="courant"}'
        values: "1x20"
      - series: 'courant_cluster_node_disk_low{instance="a", job="courant", node="a:7533"}'
        values: "0x20"
      - series: 'courant_cluster_node_disk_low{instance="a", job="courant", node="b:7533"}'
        values: "1x20"
      - series: 'courant_cluster_node_clock_skew_seconds{instance="a", job="courant", node="b:7533"}'
        values: "90x20"
      - series: 'courant_cluster_node_clock_skew_seconds{instance="a", job="courant", node="c:7533"}'
        values: "2x20"
      - series: 'courant_cluster_node_users_differ{instance="a", job="courant", node="b:7533"}'
        values: "1x20"
      - series: 'courant_cluster_node_users_differ{instance="a", job="courant", node="c:7533"}'
        values: "1x5 0x14"
    alert_rule_test:
      - eval_time: 20m
        alertname: CourantClusterDiskLow
        exp_alerts:
          - exp_labels: { severity: critical, job: courant, node: "b:7533" }
            exp_annotations:
              summary: "Node b:7533 is low on disk space"
      - eval_time: 20m
        alertname: CourantClusterClockSkew
        exp_alerts:
          - exp_labels: { severity: warning, job: courant, node: "b:7533" }
            exp_annotations:
              summary: "The clock of node b:7533 differs from the leader's by 1m 30s"
      - eval_time: 5m
        alertname: CourantClusterUsersDiffer
        exp_alerts: []
      - eval_time: 20m
        alertname: CourantClusterUsersDiffer
        exp_alerts:
          - exp_labels: { severity: warning, job: courant, node: "b:7533" }
            exp_annotations:
              summary: "The users or roles of node b:7533 differ from the leader's"

  - name: frequent elections and repairs are reported, but a rolling restart is not
    interval: 1m
    input_series:
      - series: 'courant_cluster_leader_changes_total{instance="a", job="courant"}'
        values: "0+1x20"
      - series: 'courant_cluster_leader_changes_total{instance="b", job="courant"}'
        values: "0x9 1 2 3 4 5 5x5"
      - series: 'courant_cluster_repairs_total{instance="a", job="courant"}'
        values: "0x20"
      - series: 'courant_cluster_repairs_total{instance="b", job="courant"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 20m
        alertname: CourantClusterLeaderUnstable
        exp_alerts:
          - exp_labels: { severity: warning, job: courant, instance: a }
            exp_annotations:
              summary: "Node a saw more than 6 leader changes in 15 minutes"
      - eval_time: 20m
        alertname: CourantClusterRepaired
        exp_alerts:
          - exp_labels: { severity: warning, job: courant, instance: b }
            exp_annotations:
              summary: "Node b repaired corrupt data from another node"
