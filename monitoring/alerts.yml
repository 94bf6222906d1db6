# Prometheus alert rules. docs/operations/monitoring.md explains how to load them and how to respond.
#
# increase() ignores the value that a series has in its first sample. That hides the first event of
# a labeled counter, and all events before a broker's first scrape. The rules therefore add
# `X > 0 unless last_over_time(X[10m] offset WINDOW)`, which matches a series that is newer than the
# window. The 10 minutes keep a few failed scrapes from making an old series look new.
groups:
  - name: courant
    rules:
      # The last line matches if there is no target at all, as with a pod that cannot be scheduled.
      - alert: CourantDown
        expr: |
          courant_up == 0
          or up{job="courant"} == 0
          or (absent(up{job="courant"}) and on () absent(courant_up))
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: >-
            {{ with $labels.instance }}Broker {{ . }} is unreachable or cannot write to disk
            {{- else }}Prometheus finds no Courant broker to scrape{{ end }}
      # An alarm that keeps clearing and returning might never be active for a whole minute.
      - alert: CourantRefusesMessages
        expr: courant_alarm == 1 or changes(courant_alarm[10m]) >= 5
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: >-
            Broker {{ $labels.instance }} is blocking publishers because
            {{ if eq $labels.of "transient" }}a non-durable queue has reached its share of memory
            {{- else }}of a {{ $labels.of }} alarm{{ end }}
      # The broker reports 0 if the free space is unknown. A full disk raises the disk alarm.
      - alert: CourantDiskFillsUp
        expr: predict_linear(courant_disk_free_bytes[6h], 86400) < 0 and courant_disk_free_bytes > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "At the current rate, the disk of {{ $labels.instance }} will be full within a day"
      # Recovery counts corruption before the first scrape, so these counters may never increase.
      - alert: CourantDamagedLog
        expr: courant_damaged_total > 0 or courant_corrupt_total > 0
        labels: { severity: critical }
        annotations:
          summary: "Broker {{ $labels.instance }} found corruption in its stored data"
      # The broker leaves out dead-letter queues and delay queues, which need no consumers.
      - alert: CourantQueueWithoutConsumer
        expr: |
          courant_queue_ready{queue!~".+/dead"}
          and ignoring (cause) courant_queue_stuck{cause="no-consumers"}
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: >-
            Queue {{ $labels.queue }} in namespace {{ $labels.namespace }} has no consumers
            (ready messages: {{ $value | printf "%.0f" }})
      # A pause is deliberate, and the other excluded causes have their own alerts.
      - alert: CourantQueueStuck
        expr: |
          max without (cause) (
            max_over_time(courant_queue_stuck{cause!~"paused|no-consumers|growing|discarding"}[2m])
          )
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: >-
            Queue {{ $labels.queue }} in namespace {{ $labels.namespace }} is stuck
      - alert: CourantQueueGrows
        expr: courant_queue_ready > 10000 and deriv(courant_queue_ready[30m]) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: >-
            Queue {{ $labels.queue }} in namespace {{ $labels.namespace }} keeps growing
            (ready messages: {{ $value | printf "%.0f" }})
      # CourantQueueWithoutConsumer covers the other queues. The range includes workers that poll
      # less often than once a minute.
      - alert: CourantOldMessages
        expr: |
          courant_queue_oldest_message_age_seconds{queue!~".+/dead"} > 3600
          and max_over_time(courant_queue_consumers[30m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: >-
            The oldest ready message of queue {{ $labels.queue }} in namespace
            {{ $labels.namespace }} is {{ $value | humanizeDuration }} old
      - alert: CourantDeadLetters
        expr: |
          increase(courant_dead_lettered_total[15m]) > 0
          or (
            courant_dead_lettered_total > 0
            unless last_over_time(courant_dead_lettered_total[10m] offset 15m)
          )
        labels: { severity: warning }
        annotations:
          summary: "Broker {{ $labels.instance }} dead-lettered messages"
      - alert: CourantDeadLettersLost
        expr: |
          increase(courant_dead_letters_lost_total[1h]) > 0
          or (
            courant_dead_letters_lost_total > 0
            unless last_over_time(courant_dead_letters_lost_total[10m] offset 1h)
          )
        labels: { severity: critical }
        annotations:
          summary: "Broker {{ $labels.instance }} discarded dead letters that it could not route"
      # The excluded reasons are normal in a healthy system.
      - alert: CourantDroppedMessages
        expr: |
          increase(courant_dropped_messages_total{reason!~"expired|unroutable|duplicate|purged"}[15m]) > 0
          or (
            courant_dropped_messages_total{reason!~"expired|unroutable|duplicate|purged"} > 0
            unless last_over_time(courant_dropped_messages_total[10m] offset 15m)
          )
        labels: { severity: warning }
        annotations:
          summary: "Broker {{ $labels.instance }} dropped messages (reason: {{ $labels.reason }})"
      # `for` is longer than the window, so one mistaken command does not raise the alert.
      - alert: CourantDenials
        expr: |
          increase(courant_denials_total[15m]) > 0
          or (courant_denials_total > 0 unless last_over_time(courant_denials_total[10m] offset 15m))
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: >-
            Broker {{ $labels.instance }} keeps denying {{ $labels.protocol }} requests that lack
            the {{ $labels.permission }} permission
      - alert: CourantSlowConfirms
        expr: histogram_quantile(0.99, rate(courant_confirm_latency_seconds_bucket[5m])) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Broker {{ $labels.instance }} takes over a second to confirm more than 1% of messages"
      - alert: CourantCertificateExpiresSoon
        expr: (courant_tls_certificate_expiry_timestamp_seconds - time() > 0) < 7 * 86400
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
      - alert: CourantCertificateExpired
        expr: courant_tls_certificate_expiry_timestamp_seconds <= time()
        labels: { severity: critical }
        annotations:
          summary: "The TLS certificate of {{ $labels.instance }} has expired"
      - alert: CourantJwtKeysStale
        expr: courant_jwt_key_age_seconds > 3600 or courant_jwt_keys == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Broker {{ $labels.instance }} cannot fetch the keys of {{ $labels.issuer }}"

  # Every node reports on all nodes. The rules about a node use only the leader's view, so that one
  # problem raises one alert, and `max by` keeps that alert active when the leader changes.
  - name: courant-cluster
    rules:
      - alert: CourantClusterNoLeader
        expr: courant_cluster_has_leader == 0 or courant_cluster_shard_has_leader == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.instance }} reaches no leader and rejects clients"
      - alert: CourantClusterNodeOffline
        expr: |
          max by (job, node) (
            courant_cluster_node_online == 0 and on (job, instance) courant_cluster_leader == 1
          )
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The leader cannot reach node {{ $labels.node }}"
      - alert: CourantClusterNodeLags
        expr: |
          max by (job, node) (
            courant_cluster_node_lag_entries > 1000
            and courant_cluster_node_online == 1
            and on (job, instance) courant_cluster_leader == 1
          )
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Node {{ $labels.node }} is {{ $value | printf "%.0f" }} entries behind the leader'
      - alert: CourantClusterDiskLow
        expr: |
          max by (job, node) (
            courant_cluster_node_disk_low == 1 and on (job, instance) courant_cluster_leader == 1
          )
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Node {{ $labels.node }} is low on disk space"
      - alert: CourantClusterClockSkew
        expr: |
          max by (job, node) (
            courant_cluster_node_clock_skew_seconds > 10
            and on (job, instance) courant_cluster_leader == 1
          )
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: >-
            The clock of node {{ $labels.node }} differs from the leader's by
            {{ $value | humanizeDuration }}
      # `for` leaves time to update the configuration on all nodes.
      - alert: CourantClusterUsersDiffer
        expr: |
          max by (job, node) (
            courant_cluster_node_users_differ == 1 and on (job, instance) courant_cluster_leader == 1
          )
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The users or roles of node {{ $labels.node }} differ from the leader's"
      # A rolling restart of five nodes stays below this threshold.
      - alert: CourantClusterLeaderUnstable
        expr: increase(courant_cluster_leader_changes_total[15m]) > 6
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} saw more than 6 leader changes in 15 minutes"
      # A repair at startup precedes the first scrape, so this counter may never increase.
      - alert: CourantClusterRepaired
        expr: courant_cluster_repairs_total > 0
        labels: { severity: warning }
        annotations:
          summary: "Node {{ $labels.instance }} repaired corrupt data from another node"
