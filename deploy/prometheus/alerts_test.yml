# promtool test rules deploy/prometheus/alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a healthy cluster fires no alerts
    interval: 1m
    input_series:
      - { series: 'gramme_ready{job="g", instance="n1"}', values: "1x120" }
      - { series: 'gramme_members{job="g", instance="n1"}', values: "3x120" }
      - { series: 'gramme_members_up{job="g", instance="n1"}', values: "3x120" }
      - { series: 'gramme_queueing_delay_seconds{job="g", instance="n1", shard="0"}', values: "0x115 2 0x4" }
      - { series: 'gramme_requests_total{job="g", instance="n1", outcome="ok"}', values: "0+6000x120" }
      - { series: 'gramme_requests_total{job="g", instance="n1", outcome="not_applied"}', values: "0+6x120" }
      - { series: 'gramme_disk_bytes{job="g", instance="n1"}', values: "100e9x120" }
      - { series: 'gramme_disk_free_bytes{job="g", instance="n1"}', values: "60e9-1e6x120" }
      - { series: 'gramme_disk_reserve_bytes{job="g", instance="n1"}', values: "268435456x120" }
      - { series: 'gramme_memory_used_bytes{job="g", instance="n1"}', values: "8.2e8x120" }
      - { series: 'gramme_memory_evictable_bytes{job="g", instance="n1"}', values: "5e8x120" }
      - { series: 'gramme_memory_limit_bytes{job="g", instance="n1"}', values: "1e9x120" }
      - { series: 'gramme_memory_full{job="g", instance="n1"}', values: "0x120" }
      - { series: 'gramme_damaged_rows{job="g", instance="n1", shard="0"}', values: "0x120" }
      - { series: 'gramme_events_total{job="g", instance="n1", event="hints_full"}', values: "7x120" }
      - { series: 'gramme_certificate_remaining_seconds{job="g", instance="n1"}', values: "2600000-60x120" }
      # A one-day certificate that is renewed after two thirds of its lifetime.
      - { series: 'gramme_certificate_remaining_seconds{job="g", instance="n1", of="clients"}', values: "36000-60x120" }
      - { series: 'gramme_certificate_lifetime_seconds{job="g", instance="n1", of="clients"}', values: "86400x120" }
      - { series: 'gramme_region_up{job="g", instance="n1", region="eu"}', values: "1x120" }
      - { series: 'gramme_region_lag_seconds{job="g", instance="n1", region="eu"}', values: "0.2x120" }
      # A bucket touches its quota for a moment.
      - { series: 'gramme_quota_reached{job="g", instance="n1", bucket="carts"}', values: "0x117 1 0x1" }
      # A consumer takes a while for its first copy.
      - { series: 'gramme_feed_lag_seconds{job="g", instance="n1", bucket="carts"}', values: "0x100 60+60x19" }
      # A follower has moved to another node.
      - { series: 'gramme_restore_point_age_seconds{job="g", instance="n1"}', values: "0+60x120" }
      - { series: 'gramme_restore_point_age_seconds{job="g", instance="n2"}', values: "40x120" }
      - { series: 'gramme_restore_point_interval_seconds{job="g", instance="n2"}', values: "60x120" }
      # The leadership moves, with a moment in which nobody leads.
      - { series: 'gramme_strict_leader{job="g", instance="n1", bucket="bank"}', values: "1x117 0x2" }
      - { series: 'gramme_strict_leader{job="g", instance="n2", bucket="bank"}', values: "0x118 1x1" }
      - { series: 'gramme_strict_voters{job="g", instance="n1", bucket="bank"}', values: "3x117 0x2" }
      - { series: 'gramme_strict_voters_up{job="g", instance="n1", bucket="bank"}', values: "3x117 0x2" }
      - { series: 'gramme_strict_lag_entries{job="g", instance="n1", bucket="bank"}', values: "4x120" }
    alert_rule_test:
      - { eval_time: 2h, alertname: GrammeRequestsFail }
      - { eval_time: 2h, alertname: GrammeRestorePointLate }
      - { eval_time: 2h, alertname: GrammeOverloaded }
      - { eval_time: 2h, alertname: GrammeNodeNotReady }
      - { eval_time: 2h, alertname: GrammeMemberDown }
      - { eval_time: 2h, alertname: GrammeNotSeen }
      - { eval_time: 2h, alertname: GrammeDiskFills }
      - { eval_time: 2h, alertname: GrammeMemoryLow }
      - { eval_time: 2h, alertname: GrammeMemoryFull }
      - { eval_time: 2h, alertname: GrammeQuotaReached }
      - { eval_time: 2h, alertname: GrammeHintsRefused }
      - { eval_time: 2h, alertname: GrammeRowsDamaged }
      - { eval_time: 2h, alertname: GrammeCertificateEnds }
      - { eval_time: 2h, alertname: GrammeFeedLags }
      - { eval_time: 2h, alertname: GrammeStrictNoLeader }
      - { eval_time: 2h, alertname: GrammeStrictVoterMissing }
      - { eval_time: 2h, alertname: GrammeStrictLags }
      - { eval_time: 2h, alertname: GrammeStrictDiverged }
      - { eval_time: 2h, alertname: GrammeRegionAway }
      - { eval_time: 2h, alertname: GrammeRegionLags }

  - name: each problem fires its alert
    interval: 1m
    input_series:
      - { series: 'gramme_ready{job="g", instance="n1"}', values: "0x120" }
      - { series: 'gramme_members{job="g", instance="n1"}', values: "3x120" }
      - { series: 'gramme_members_up{job="g", instance="n1"}', values: "1x120" }
      - { series: 'gramme_queueing_delay_seconds{job="g", instance="n1", shard="0"}', values: "0.4x120" }
      - { series: 'gramme_requests_total{job="g", instance="n1", outcome="ok"}', values: "0+60x120" }
      - { series: 'gramme_requests_total{job="g", instance="n1", outcome="not_applied"}', values: "0+60x120" }
      - { series: 'gramme_disk_bytes{job="g", instance="n1"}', values: "100e9x120" }
      - { series: 'gramme_disk_free_bytes{job="g", instance="n1"}', values: "12e9-50e6x120" }
      - { series: 'gramme_disk_reserve_bytes{job="g", instance="n1"}', values: "268435456x120" }
      - { series: 'gramme_memory_used_bytes{job="g", instance="n1"}', values: "8e8x120" }
      - { series: 'gramme_memory_limit_bytes{job="g", instance="n1"}', values: "1e9x120" }
      - { series: 'gramme_memory_full{job="g", instance="n1"}', values: "0x120" }
      - { series: 'gramme_memory_used_bytes{job="g", instance="n2"}', values: "9.1e8x120" }
      - { series: 'gramme_memory_limit_bytes{job="g", instance="n2"}', values: "1e9x120" }
      - { series: 'gramme_memory_full{job="g", instance="n2"}', values: "1x120" }
      - { series: 'gramme_damaged_rows{job="g", instance="n1", shard="0"}', values: "2x120" }
      - { series: 'gramme_events_total{job="g", instance="n1", event="hints_full"}', values: "0+1x120" }
      # A node whose release does not export the lifetime, and a one-day certificate that is never renewed.
      - { series: 'gramme_certificate_remaining_seconds{job="g", instance="n1"}', values: "90000-60x120" }
      - { series: 'gramme_certificate_remaining_seconds{job="g", instance="n1", of="clients"}', values: "18000-60x120" }
      - { series: 'gramme_certificate_lifetime_seconds{job="g", instance="n1", of="clients"}', values: "86400x120" }
      - { series: 'gramme_strict_leader{job="g", instance="n1", bucket="bank"}', values: "0x120" }
      - { series: 'gramme_feed_lag_seconds{job="g", instance="n1", bucket="carts"}', values: "0+30x120" }
      - { series: 'gramme_restore_point_age_seconds{job="g", instance="n1"}', values: "0+60x120" }
      - { series: 'gramme_restore_point_interval_seconds{job="g", instance="n1"}', values: "60x120" }
      # A voter that is missing does not also count as lagging.
      - { series: 'gramme_strict_voters{job="g", instance="n1", bucket="locks"}', values: "3x120" }
      - { series: 'gramme_strict_voters_up{job="g", instance="n1", bucket="locks"}', values: "2x120" }
      - { series: 'gramme_strict_lag_entries{job="g", instance="n1", bucket="locks"}', values: "0+500x120" }
      - { series: 'gramme_strict_lag_entries{job="g", instance="n1", bucket="jobs"}', values: "5000x120" }
      - { series: 'gramme_events_total{job="g", instance="n1", event="strict_diverged"}', values: "0x100 1x19" }
      # A region that is away does not also count as lagging.
      - { series: 'gramme_region_up{job="g", instance="n1", region="ap"}', values: "0x120" }
      - { series: 'gramme_region_lag_seconds{job="g", instance="n1", region="ap"}', values: "0+60x120" }
      - { series: 'gramme_region_up{job="g", instance="n1", region="eu"}', values: "1x120" }
      - { series: 'gramme_region_lag_seconds{job="g", instance="n1", region="eu"}', values: "45x120" }
      - { series: 'gramme_quota_reached{job="g", instance="n1", bucket="carts"}', values: "1x120" }
      - { series: 'gramme_quota_reached{job="g", instance="n2", bucket="carts"}', values: "1x120" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - { labels: '{alertname="GrammeRequestsFail"}', value: 1 }
          - { labels: '{alertname="GrammeOverloaded"}', value: 1 }
          - { labels: '{alertname="GrammeNodeNotReady"}', value: 1 }
          - { labels: '{alertname="GrammeMemberDown"}', value: 1 }
          - { labels: '{alertname="GrammeDiskFills"}', value: 1 }
          - { labels: '{alertname="GrammeMemoryLow"}', value: 1 }
          - { labels: '{alertname="GrammeMemoryFull"}', value: 1 }
          - { labels: '{alertname="GrammeQuotaReached"}', value: 1 }
          - { labels: '{alertname="GrammeHintsRefused"}', value: 1 }
          - { labels: '{alertname="GrammeRowsDamaged"}', value: 1 }
          - { labels: '{alertname="GrammeCertificateEnds"}', value: 2 }
          - { labels: '{alertname="GrammeFeedLags"}', value: 1 }
          - { labels: '{alertname="GrammeRestorePointLate"}', value: 1 }
          - { labels: '{alertname="GrammeStrictNoLeader"}', value: 1 }
          - { labels: '{alertname="GrammeStrictVoterMissing"}', value: 1 }
          - { labels: '{alertname="GrammeStrictLags"}', value: 1 }
          - { labels: '{alertname="GrammeStrictDiverged"}', value: 1 }
          - { labels: '{alertname="GrammeRegionAway"}', value: 1 }
          - { labels: '{alertname="GrammeRegionLags"}', value: 1 }

  - name: missing metrics fire an alert
    interval: 1m
    alert_rule_test:
      - eval_time: 10m
        alertname: GrammeNotSeen
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "No node in the cluster is reporting metrics"
              description: >-
                Either all nodes are down, or Prometheus cannot scrape /metrics. Run `gramme status`. If the nodes are up,
                check the addresses, token and certificate of the Prometheus targets.

  - name: one of two clusters vanishes
    interval: 1m
    input_series:
      - { series: 'gramme_ready{job="shop", instance="n1"}', values: "1x5 stale" }
      - { series: 'gramme_ready{job="staging", instance="n1"}', values: "1x60" }
    promql_expr_test:
      - expr: ALERTS
        eval_time: 30m
        exp_samples:
          - { labels: 'ALERTS{alertname="GrammeNotSeen", alertstate="firing", job="shop", severity="page"}', value: 1 }

  - name: one of two other regions is away, and the targets have a label `region`
    interval: 1m
    input_series:
      - { series: 'gramme_ready{job="g", region="us-east-1"}', values: "1x60" }
      - { series: 'gramme_region_up{job="g", region="us-east-1", exported_region="eu"}', values: "0x60" }
      - { series: 'gramme_region_up{job="g", region="us-east-1", exported_region="ap"}', values: "1x60" }
    promql_expr_test:
      - expr: count by (alertname, exported_region) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="GrammeRegionAway", exported_region="eu"}', value: 1 }
