# promtool test rules deploy/prometheus/backup-alerts_test.yml
rule_files: [backup-alerts.yml]
evaluation_interval: 5m
tests:
  - name: a backup that is not repeated fires an alert after 30 hours
    interval: 5m
    input_series:
      - { series: 'gramme_backup_last_success_timestamp_seconds{instance="n1"}', values: "0x400" }
      - { series: 'kube_cronjob_status_last_successful_time{cronjob="gramme-backup"}', values: "0x287 86400x112" }
    alert_rule_test:
      - { eval_time: 29h, alertname: GrammeBackupOld }
      - { eval_time: 31h, alertname: GrammeBackupNotSeen }
      - eval_time: 31h
        alertname: GrammeBackupOld
        exp_alerts:
          - exp_labels: { severity: page, instance: n1 }
            exp_annotations:
              summary: "The last successful backup is more than 30 hours old"
              description: >-
                Read `journalctl -u gramme-backup`, or the logs of the CronJob's last pod. Fix the cause, and start
                the service or the job again.

  - name: a backup that never succeeded fires an alert
    interval: 5m
    alert_rule_test:
      - eval_time: 31h
        alertname: GrammeBackupNotSeen
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "No successful backup has been reported for 30 hours"
              description: >-
                Enable gramme-backup.timer or the CronJob, and check that Prometheus scrapes the node exporter or
                kube-state-metrics.

  - name: a late follower that the nodes report does not page twice
    interval: 1m
    input_series:
      - { series: gramme_backup_last_point_timestamp_seconds, values: "0x60" }
      - { series: gramme_backup_point_interval_seconds, values: "60x60" }
      - { series: 'ALERTS{alertname="GrammeRestorePointLate", alertstate="firing"}', values: "1x60" }
      - { series: 'gramme_ready{job="a", instance="n1"}', values: "1x60" }
      - { series: 'gramme_ready{job="a", instance="n2"}', values: "1x60" }
    alert_rule_test:
      - { eval_time: 50m, alertname: GrammeRestorePointsLag }

  - name: the late follower of another cluster silences nothing
    interval: 1m
    input_series:
      - { series: gramme_backup_last_point_timestamp_seconds, values: "0x60" }
      - { series: gramme_backup_point_interval_seconds, values: "60x60" }
      - { series: 'ALERTS{alertname="GrammeRestorePointLate", alertstate="firing", job="b"}', values: "1x60" }
      - { series: 'gramme_ready{job="a"}', values: "1x60" }
      - { series: 'gramme_ready{job="b"}', values: "1x60" }
    alert_rule_test:
      - eval_time: 50m
        alertname: GrammeRestorePointsLag
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "No restore point has been stored for more than ten minutes"
              description: "Read `journalctl -u gramme-backup-follow`. It also takes no points while it makes a new backup."

  - name: a follower that stops fires an alert, and so does a backup without a snapshot
    interval: 1m
    input_series:
      - { series: gramme_backup_last_point_timestamp_seconds, values: "0+60x30 1800x30" }
      - { series: gramme_backup_point_interval_seconds, values: "60x61" }
      - { series: gramme_backup_is_snapshot, values: "1x30 0x30" }
    alert_rule_test:
      - { eval_time: 29m, alertname: GrammeBackupNotSnapshot }
      - { eval_time: 40m, alertname: GrammeRestorePointsLag }
      - eval_time: 50m
        alertname: GrammeRestorePointsLag
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "No restore point has been stored for more than ten minutes"
              description: "Read `journalctl -u gramme-backup-follow`. It also takes no points while it makes a new backup."
      - eval_time: 50m
        alertname: GrammeBackupNotSnapshot
        exp_alerts:
          - exp_labels: { severity: ticket }
            exp_annotations:
              summary: "The last backup is not a snapshot, so it may have only part of a transaction"
              description: "Remove --no-snapshot from the job, once the cluster takes snapshots again."
