# promtool test rules monitoring/alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a failed scrape or a failed WAL raises one alert per broker
    interval: 1m
    input_series:
      - series: 'up{instance="a", job="courant"}'
        values: "0x10"
      - series: 'up{instance="b", job="courant"}'
        values: "1x10"
      - series: 'courant_up{instance="b", job="courant"}'
        values: "0x10"
      - series: 'up{instance="c", job="courant"}'
        values: "1x10"
      - series: 'courant_up{instance="c", job="courant"}'
        values: "1x10"
    alert_rule_test:
      - eval_time: 5m
        alertname: CourantDown
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, job: courant }
            exp_annotations:
              summary: "Broker a is unreachable or cannot write to disk"
          - exp_labels: { severity: critical, instance: b, job: courant }
            exp_annotations:
              summary: "Broker b is unreachable or cannot write to disk"

  - name: a failed scrape of the only broker does not also count as a missing target
    interval: 1m
    input_series:
      - series: 'up{instance="a", job="courant"}'
        values: "0x10"
    alert_rule_test:
      - eval_time: 5m
        alertname: CourantDown
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, job: courant }
            exp_annotations:
              summary: "Broker a is unreachable or cannot write to disk"

  - name: there is no target
    interval: 1m
    input_series:
      - series: 'up{instance="a", job="node"}'
        values: "1x10"
    alert_rule_test:
      - eval_time: 5m
        alertname: CourantDown
        exp_alerts:
          - exp_labels: { severity: critical, job: courant }
            exp_annotations:
              summary: "Prometheus finds no Courant broker to scrape"

  - name: a healthy broker may have another job name
    interval: 1m
    input_series:
      - series: 'up{instance="a", job="mq"}'
        values: "1x10"
      - series: 'courant_up{instance="a", job="mq"}'
        values: "1x10"
    alert_rule_test:
      - { eval_time: 5m, alertname: CourantDown, exp_alerts: [] }

  - name: lasting and recurring alarms fire, and a brief one does not
    interval: 1m
    input_series:
      - series: 'courant_alarm{instance="a", of="disk"}'
        values: "0 1x10"
      - series: 'courant_alarm{instance="a", of="transient"}'
        values: "0 1x10"
      - series: 'courant_alarm{instance="a", of="memory"}'
        values: "0x7 1 0x3"
      - series: 'courant_alarm{instance="b", of="memory"}'
        values: "0 1 0 1 0 1 0 1 0 1 0"
    alert_rule_test:
      - eval_time: 9m
        alertname: CourantRefusesMessages
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, of: disk }
            exp_annotations:
              summary: "Broker a is blocking publishers because of a disk alarm"
          - exp_labels: { severity: critical, instance: a, of: transient }
            exp_annotations:
              summary: "Broker a is blocking publishers because a non-durable queue has reached its share of memory"
          - exp_labels: { severity: critical, instance: b, of: memory }
            exp_annotations:
              summary: "Broker b is blocking publishers because of a memory alarm"

  - name: shrinking free space fires, and steady or unknown free space does not
    interval: 1m
    input_series:
      - series: 'courant_disk_free_bytes{instance="a"}'
        values: "1000000000-1000000x60"
      - series: 'courant_disk_free_bytes{instance="steady"}'
        values: "1000000000x60"
      - series: 'courant_disk_free_bytes{instance="unknown"}'
        values: "1000000000x10 0x50"
    alert_rule_test:
      - eval_time: 60m
        alertname: CourantDiskFillsUp
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "At the current rate, the disk of a will be full within a day"

  - name: corruption that was found at startup fires
    interval: 1m
    input_series:
      - series: 'courant_damaged_total{instance="a"}'
        values: "2x90"
      - series: 'courant_corrupt_total{instance="a"}'
        values: "1x90"
      - series: 'courant_corrupt_total{instance="b"}'
        values: "0 1x90"
      - series: 'courant_damaged_total{instance="intact"}'
        values: "0x90"
    alert_rule_test:
      - eval_time: 90m
        alertname: CourantDamagedLog
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "Broker a found corruption in its stored data"
          - exp_labels: { severity: critical, instance: b }
            exp_annotations:
              summary: "Broker b found corruption in its stored data"

  - name: the broker's diagnosis decides which queues are stuck
    interval: 1m
    input_series:
      - series: 'courant_queue_ready{instance="a", namespace="shop", queue="orders"}'
        values: "7x60"
      - series: 'courant_queue_stuck{instance="a", namespace="shop", queue="orders", cause="no-consumers"}'
        values: "1x60"
      - series: 'courant_queue_ready{instance="a", namespace="shop", queue="wait"}'
        values: "7x60"
      - series: 'courant_queue_consumers{instance="a", namespace="shop", queue="wait"}'
        values: "0x60"
      - series: 'courant_queue_stuck{instance="a", namespace="shop", queue="held", cause="paused"}'
        values: "1x60"
      - series: 'courant_queue_stuck{instance="a", namespace="shop", queue="jobs", cause="failing"}'
        values: "1x9"
      - series: 'courant_queue_stuck{instance="a", namespace="shop", queue="jobs", cause="looping"}'
        values: "_x10 1x50"
    alert_rule_test:
      - eval_time: 20m
        alertname: CourantQueueStuck
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, namespace: shop, queue: jobs }
            exp_annotations:
              summary: "Queue jobs in namespace shop is stuck"
      - { eval_time: 20m, alertname: CourantQueueWithoutConsumer, exp_alerts: [] }
      - eval_time: 40m
        alertname: CourantQueueWithoutConsumer
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, namespace: shop, queue: orders }
            exp_annotations:
              summary: "Queue orders in namespace shop has no consumers (ready messages: 7)"

  - name: a growing backlog fires, and a draining one does not
    interval: 1m
    input_series:
      - series: 'courant_queue_ready{instance="a", namespace="shop", queue="orders"}'
        values: "2000000+100x60"
      - series: 'courant_queue_ready{instance="a", namespace="shop", queue="draining"}'
        values: "0 90000-1000x60"
    alert_rule_test:
      - eval_time: 40m
        alertname: CourantQueueGrows
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, namespace: shop, queue: orders }
            exp_annotations:
              summary: "Queue orders in namespace shop keeps growing (ready messages: 2004000)"

  - name: old messages fire only in queues that have consumers
    interval: 1m
    input_series:
      - series: 'courant_queue_oldest_message_age_seconds{instance="a", namespace="shop", queue="orders"}'
        values: "0+60x90"
      - series: 'courant_queue_consumers{instance="a", namespace="shop", queue="orders"}'
        values: "1x90"
      - series: 'courant_queue_oldest_message_age_seconds{instance="a", namespace="shop", queue="polled"}'
        values: "0+60x90"
      - series: 'courant_queue_consumers{instance="a", namespace="shop", queue="polled"}'
        values: "0x49 1 0x19 1 0x19"
      - series: 'courant_queue_oldest_message_age_seconds{instance="a", namespace="shop", queue="busy"}'
        values: "5x90"
      - series: 'courant_queue_consumers{instance="a", namespace="shop", queue="busy"}'
        values: "1x90"
      - series: 'courant_queue_oldest_message_age_seconds{instance="a", namespace="shop", queue="unused"}'
        values: "0+60x90"
      - series: 'courant_queue_consumers{instance="a", namespace="shop", queue="unused"}'
        values: "0x90"
      - series: 'courant_queue_oldest_message_age_seconds{instance="a", namespace="shop", queue="orders/dead"}'
        values: "0+60x90"
      - series: 'courant_queue_consumers{instance="a", namespace="shop", queue="orders/dead"}'
        values: "1x90"
    alert_rule_test:
      - { eval_time: 70m, alertname: CourantOldMessages, exp_alerts: [] }
      - eval_time: 80m
        alertname: CourantOldMessages
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, namespace: shop, queue: orders }
            exp_annotations:
              summary: "The oldest ready message of queue orders in namespace shop is 1h 20m 0s old"
          - exp_labels: { severity: warning, instance: a, namespace: shop, queue: polled }
            exp_annotations:
              summary: "The oldest ready message of queue polled in namespace shop is 1h 20m 0s old"

  - name: dead letters fire and resolve
    interval: 1m
    input_series:
      - series: 'courant_dead_lettered_total{instance="a"}'
        values: "0x30 3x90"
      - series: 'courant_dead_letters_lost_total{instance="a"}'
        values: "0x30 3x90"
    alert_rule_test:
      - { eval_time: 20m, alertname: CourantDeadLetters, exp_alerts: [] }
      - eval_time: 35m
        alertname: CourantDeadLetters
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "Broker a dead-lettered messages"
      - { eval_time: 50m, alertname: CourantDeadLetters, exp_alerts: [] }
      - { eval_time: 20m, alertname: CourantDeadLettersLost, exp_alerts: [] }
      - eval_time: 35m
        alertname: CourantDeadLettersLost
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "Broker a discarded dead letters that it could not route"
      - { eval_time: 100m, alertname: CourantDeadLettersLost, exp_alerts: [] }

  - name: dead letters before the first scrape fire
    interval: 1m
    input_series:
      - series: 'courant_dead_lettered_total{instance="a"}'
        values: "3x90"
      - series: 'courant_dead_letters_lost_total{instance="a"}'
        values: "3x90"
    alert_rule_test:
      - eval_time: 5m
        alertname: CourantDeadLetters
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "Broker a dead-lettered messages"
      - { eval_time: 20m, alertname: CourantDeadLetters, exp_alerts: [] }
      - eval_time: 5m
        alertname: CourantDeadLettersLost
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "Broker a discarded dead letters that it could not route"
      - { eval_time: 70m, alertname: CourantDeadLettersLost, exp_alerts: [] }

  - name: failed scrapes do not repeat an alert
    interval: 1m
    input_series:
      - series: 'courant_dead_lettered_total{instance="a"}'
        values: "3x29 stale _ _ 3x30"
    alert_rule_test:
      - { eval_time: 46m, alertname: CourantDeadLetters, exp_alerts: [] }

  - name: the first drop fires, unless its reason is normal
    interval: 1m
    input_series:
      - series: 'courant_dropped_messages_total{instance="a", reason="overflow"}'
        values: "_x30 1x30"
      - series: 'courant_dropped_messages_total{instance="a", reason="dead-letter-unroutable"}'
        values: "_x30 1x30"
      - series: 'courant_dropped_messages_total{instance="a", reason="slow-subscriber"}'
        values: "1x30 2x30"
      - series: 'courant_dropped_messages_total{instance="a", reason="expired"}'
        values: "_x30 1+5x30"
      - series: 'courant_dropped_messages_total{instance="a", reason="unroutable"}'
        values: "_x30 1+5x30"
      - series: 'courant_dropped_messages_total{instance="a", reason="duplicate"}'
        values: "_x30 1+5x30"
    alert_rule_test:
      - { eval_time: 25m, alertname: CourantDroppedMessages, exp_alerts: [] }
      - eval_time: 35m
        alertname: CourantDroppedMessages
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, reason: overflow }
            exp_annotations:
              summary: "Broker a dropped messages (reason: overflow)"
          - exp_labels: { severity: warning, instance: a, reason: dead-letter-unroutable }
            exp_annotations:
              summary: "Broker a dropped messages (reason: dead-letter-unroutable)"
          - exp_labels: { severity: warning, instance: a, reason: slow-subscriber }
            exp_annotations:
              summary: "Broker a dropped messages (reason: slow-subscriber)"
      - { eval_time: 50m, alertname: CourantDroppedMessages, exp_alerts: [] }

  - name: repeated denials fire, and a single one does not
    interval: 1m
    input_series:
      - series: 'courant_denials_total{instance="a", protocol="mqtt", permission="publish"}'
        values: "_x10 1x9 2x9 3x40"
      - series: 'courant_denials_total{instance="a", protocol="http", permission="configure"}'
        values: "_x10 1x60"
    alert_rule_test:
      - { eval_time: 20m, alertname: CourantDenials, exp_alerts: [] }
      - eval_time: 31m
        alertname: CourantDenials
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, protocol: mqtt, permission: publish }
            exp_annotations:
              summary: "Broker a keeps denying mqtt requests that lack the publish permission"
      - { eval_time: 60m, alertname: CourantDenials, exp_alerts: [] }

  - name: slow confirms fire, and a fast or idle broker does not
    interval: 1m
    input_series:
      - series: 'courant_confirm_latency_seconds_bucket{instance="a", le="1"}'
        values: "0+90x30"
      - series: 'courant_confirm_latency_seconds_bucket{instance="a", le="5"}'
        values: "0+100x30"
      - series: 'courant_confirm_latency_seconds_bucket{instance="a", le="+Inf"}'
        values: "0+100x30"
      - series: 'courant_confirm_latency_seconds_bucket{instance="fast", le="1"}'
        values: "0+999x30"
      - series: 'courant_confirm_latency_seconds_bucket{instance="fast", le="5"}'
        values: "0+1000x30"
      - series: 'courant_confirm_latency_seconds_bucket{instance="fast", le="+Inf"}'
        values: "0+1000x30"
      - series: 'courant_confirm_latency_seconds_bucket{instance="idle", le="1"}'
        values: "5x30"
      - series: 'courant_confirm_latency_seconds_bucket{instance="idle", le="5"}'
        values: "9x30"
      - series: 'courant_confirm_latency_seconds_bucket{instance="idle", le="+Inf"}'
        values: "9x30"
    alert_rule_test:
      - { eval_time: 5m, alertname: CourantSlowConfirms, exp_alerts: [] }
      - eval_time: 20m
        alertname: CourantSlowConfirms
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "Broker a takes over a second to confirm more than 1% of messages"

  - name: keys warn long before they lapse
    interval: 1m
    input_series:
      - series: 'courant_jwt_key_age_seconds{instance="a", issuer="id"}'
        values: "0+60x90"
    alert_rule_test:
      - { eval_time: 30m, alertname: CourantJwtKeysStale, exp_alerts: [] }
      - eval_time: 70m
        alertname: CourantJwtKeysStale
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, issuer: id }
            exp_annotations:
              summary: "Broker a cannot fetch the keys of id"

  - name: a certificate warns before it expires, until it is renewed
    interval: 1m
    input_series:
      - series: 'courant_tls_certificate_expiry_timestamp_seconds{instance="a"}'
        values: "3600x90"
      - series: 'courant_tls_certificate_expiry_timestamp_seconds{instance="renewed"}'
        values: "3600x20 7776000x70"
      - series: 'courant_tls_certificate_expiry_timestamp_seconds{instance="valid"}'
        values: "7776000x90"
    alert_rule_test:
      - eval_time: 30m
        alertname: CourantCertificateExpiresSoon
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "The TLS certificate of a expires in 30m 0s"
      - { eval_time: 30m, alertname: CourantCertificateExpired, exp_alerts: [] }
      - { eval_time: 70m, alertname: CourantCertificateExpiresSoon, exp_alerts: [] }
      - eval_time: 70m
        alertname: CourantCertificateExpired
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "The TLS certificate of a has expired"
