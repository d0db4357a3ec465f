# `promtool test rules`: a healthy node fires no alert, and a node with every fault fires each one.
rule_files:
  - ../../deploy/monitoring/polyarch-alerts.yml
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="polyarch", instance="good"}', values: 1x20 }
      - { series: 'polyarch_takes_writes{instance="good"}', values: 1x20 }
      - { series: 'polyarch_member_digest_equal{instance="good"}', values: 1x20 }
      - { series: 'polyarch_member_reachable{instance="good"}', values: 1x20 }
      - { series: 'polyarch_feed_behind_seconds{instance="good"}', values: 2x20 }
      - { series: 'polyarch_log_sync_duration_seconds_bucket{instance="good", le="0.01"}', values: 0+9x20 }
      - { series: 'polyarch_log_sync_duration_seconds_bucket{instance="good", le="+Inf"}', values: 0+9x20 }
      - { series: 'polyarch_certificate_expiry_timestamp_seconds{instance="good"}', values: 9000000x20 }
      - { series: 'polyarch_disk_used_bytes{instance="good"}', values: 1000x20 }
      - { series: 'polyarch_disk_free_bytes{instance="good"}', values: 900x20 }
      - { series: 'polyarch_has_leader{instance="good"}', values: 0x20 }
      - { series: 'polyarch_voters{instance="good"}', values: 0x20 }
      - { series: 'up{job="polyarch", instance="bad"}', values: 0x20 }
      - { series: 'polyarch_takes_writes{instance="bad"}', values: 0x20 }
      - { series: 'polyarch_active_alarms{instance="bad", alarm="disk-full"}', values: 1x20 }
      - { series: 'polyarch_active_alarms{instance="bad", alarm="certificate-expiring"}', values: 1x20 }
      - { series: 'polyarch_member_digest_equal{instance="bad"}', values: 0x20 }
      - { series: 'polyarch_member_reachable{instance="bad"}', values: 0x20 }
      - { series: 'polyarch_feed_behind_seconds{instance="bad"}', values: 60x20 }
      - { series: 'polyarch_log_sync_duration_seconds_bucket{instance="bad", le="1"}', values: 0+9x20 }
      - { series: 'polyarch_log_sync_duration_seconds_bucket{instance="bad", le="+Inf"}', values: 0+9x20 }
      - { series: 'polyarch_certificate_expiry_timestamp_seconds{instance="bad"}', values: 3600x20 }
      - { series: 'polyarch_disk_used_bytes{instance="bad"}', values: 1000x20 }
      - { series: 'polyarch_disk_free_bytes{instance="bad"}', values: 100x20 }
      - { series: 'polyarch_has_leader{instance="bad"}', values: 0x20 }
      - { series: 'polyarch_voters{instance="bad"}', values: 3x20 }
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{instance="bad"}', value: 11 }
