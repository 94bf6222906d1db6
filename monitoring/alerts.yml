# Alerts for Prometheus. docs/operations/monitoring.md says how to load them, and what to do about each.
groups:
  - name: courant
    rules:
      - alert: CourantDown
        expr: courant_up == 0 or up{job="courant"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The broker {{ $labels.instance }} does not answer, or takes no messages"
      - alert: CourantRefusesMessages
        expr: courant_alarm == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The broker {{ $labels.instance }} is short of {{ $labels.of }} and refuses messages"
      - alert: CourantDiskFillsUp
        expr: predict_linear(courant_disk_free_bytes[6h], 86400) < 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is full within a day, if it goes on like this"
      - alert: CourantDamagedLog
        expr: increase(courant_damaged_total[1h]) > 0 or increase(courant_corrupt_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "Stored messages of {{ $labels.instance }} are damaged"
      - alert: CourantQueueWithoutConsumer
        expr: courant_queue_ready > 0 and courant_queue_subscriptions == 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Nobody consumes from {{ $labels.queue }}, where {{ $value }} messages wait"
      - alert: CourantQueueGrows
        expr: courant_queue_ready > 10000 and deriv(courant_queue_ready[30m]) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "Consumers of {{ $labels.queue }} do not keep up: {{ $value }} messages wait"
      - alert: CourantDeadLetters
        expr: increase(courant_dead_lettered_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "Messages of {{ $labels.instance }} became dead letters"
      - alert: CourantDeadLettersLost
        expr: increase(courant_dead_letters_lost_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "Dead letters of {{ $labels.instance }} had nowhere to go and are gone"
