# Alerts for daily backups and restore points. Nodes keep no record of backups, so the time of the last one comes from the node exporter's textfile
# collector (gramme-backup.service), or from kube-state-metrics (the CronJob).
groups:
  - name: gramme-backup
    rules:
      - alert: GrammeBackupOld
        expr: |
          time() - (
            gramme_backup_last_success_timestamp_seconds
              or kube_cronjob_status_last_successful_time{cronjob="gramme-backup"}
          ) > 30 * 3600
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "The last successful backup is more than 30 hours old"
          description: >-
            Read `journalctl -u gramme-backup`, or the logs of the CronJob's last pod. Fix the cause, and start
            the service or the job again.

      - alert: GrammeBackupNotSeen
        expr: |
          absent(
            gramme_backup_last_success_timestamp_seconds
              or kube_cronjob_status_last_successful_time{cronjob="gramme-backup"}
          )
        for: 30h
        labels: { severity: page }
        annotations:
          summary: "No successful backup has been reported for 30 hours"
          description: >-
            Enable gramme-backup.timer or the CronJob, and check that Prometheus scrapes the node exporter or
            kube-state-metrics.

      - alert: GrammeBackupNotSnapshot
        expr: gramme_backup_is_snapshot == 0
        labels: { severity: ticket }
        annotations:
          summary: "The last backup is not a snapshot, so it may have only part of a transaction"
          description: "Remove --no-snapshot from the job, once the cluster takes snapshots again."

      # For a follower that the nodes do not know, as after their restart. One that they know fires GrammeRestorePointLate. No label ties
      # a follower to its cluster, so that alert replaces this one only if there is a single cluster.
      - alert: GrammeRestorePointsLag
        expr: |
          time() - gramme_backup_last_point_timestamp_seconds > 3 * gramme_backup_point_interval_seconds
            unless on () (ALERTS{alertname="GrammeRestorePointLate"} and on () count(count by (job) (gramme_ready)) == 1)
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "No restore point has been stored for more than ten minutes"
          description: "Read `journalctl -u gramme-backup-follow`. It also takes no points while it makes a new backup."
