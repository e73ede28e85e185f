# Checks that each alert fires exactly when it should. Run with `promtool test rules anser-repository-alerts-test.yml`

rule_files: [anser-repository-alerts.yml]
evaluation_interval: 1m

tests:
  - name: a writer that moves to another instance raises nothing
    interval: 1m
    input_series:
      - {series: 'anser_backup_point_timestamp_seconds{job="anser-backup", instance="a", repository="s3://b/shop", part="1/1", kind="round"}', values: '0+60x10 stale'}
      - {series: 'anser_backup_point_timestamp_seconds{job="anser-backup", instance="b", repository="s3://b/shop", part="1/1", kind="round"}', values: '_x15 900+60x400'}
      - {series: 'anser_backup_point_timestamp_seconds{job="anser-backup", instance="b", repository="s3://b/shop", part="1/1", kind="exact"}', values: '_x15 900+60x400'}
      - {series: 'up{job="anser-backup", instance="b"}', values: '_x15 1x400'}
      - {series: 'anser_backup_keyspaces_omitted{job="anser-backup", repository="s3://b/shop", part="1/1"}', values: '0x415'}
    alert_rule_test:
      - {eval_time: 400m, alertname: AnserRestorePointTooOld}
      - {eval_time: 400m, alertname: AnserExactPointTooOld}
      - {eval_time: 400m, alertname: AnserNoRestorePoint}
      - {eval_time: 400m, alertname: AnserKeyspacesNotBackedUp}
      - {eval_time: 400m, alertname: AnserBackupWriterNotScraped}

  - name: a stuck writer, or the metrics file of a dead one, alerts until the next point
    interval: 1m
    input_series:
      - {series: 'anser_backup_point_timestamp_seconds{job="anser-backup", instance="a", repository="s3://b/shop", part="1/1", kind="round"}', values: '600x40 2460'}
    alert_rule_test:
      - {eval_time: 29m, alertname: AnserRestorePointTooOld}
      - eval_time: 40m
        alertname: AnserRestorePointTooOld
        exp_alerts:
          - exp_labels: {severity: ticket, repository: "s3://b/shop", part: 1/1}
            exp_annotations:
              summary: "the newest restore point of s3://b/shop is 30m 0s old"
              what_to_do: "Check that the writer runs, and read its log. It resumes once it reaches the repository and a majority of every partition. See deploy/docs/backup.md#alerts."
      - {eval_time: 40m, alertname: AnserBackupWriterNotScraped}
      - {eval_time: 41m, alertname: AnserRestorePointTooOld}

  - name: the point of a dead writer keeps ageing
    interval: 1m
    input_series:
      - {series: 'anser_backup_point_timestamp_seconds{job="anser-backup", instance="a", repository="s3://b/shop", part="1/1", kind="round"}', values: '0+60x10 stale'}
      - {series: 'up{job="anser-backup", instance="a"}', values: '1x10 0x120'}
    alert_rule_test:
      - {eval_time: 20m, alertname: AnserBackupWriterNotScraped}
      - eval_time: 130m
        alertname: AnserRestorePointTooOld
        exp_alerts:
          - exp_labels: {severity: ticket, repository: "s3://b/shop", part: 1/1}
            exp_annotations:
              summary: "the newest restore point of s3://b/shop is 2h 0m 0s old"
              what_to_do: "Check that the writer runs, and read its log. It resumes once it reaches the repository and a majority of every partition. See deploy/docs/backup.md#alerts."
      - eval_time: 130m
        alertname: AnserBackupWriterNotScraped
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser-backup, instance: a}
            exp_annotations:
              summary: "a backup writer is down, or Prometheus does not have its metrics"
              what_to_do: "Check that the writer runs, and that its metrics have the job anser-backup. See deploy/docs/backup.md#alerts."

  - name: a healthy part does not hide one whose target is gone
    interval: 1m
    input_series:
      - {series: 'anser_backup_point_timestamp_seconds{job="anser-backup", instance="a", repository="s3://b/shop", part="1/2", kind="round"}', values: '0+60x40'}
      - {series: 'anser_backup_point_timestamp_seconds{job="anser-backup", instance="b", repository="s3://b/shop", part="2/2", kind="round"}', values: '0+60x10 stale'}
    alert_rule_test:
      - eval_time: 40m
        alertname: AnserRestorePointTooOld
        exp_alerts:
          - exp_labels: {severity: ticket, repository: "s3://b/shop", part: 2/2}
            exp_annotations:
              summary: "the newest restore point of s3://b/shop is 30m 0s old"
              what_to_do: "Check that the writer runs, and read its log. It resumes once it reaches the repository and a majority of every partition. See deploy/docs/backup.md#alerts."

  - name: a writer that never started alerts
    interval: 1m
    input_series:
      - {series: 'up{job="anser"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 20m
        alertname: AnserBackupWriterNotScraped
        exp_alerts:
          - exp_labels: {severity: ticket, job: anser-backup}
            exp_annotations:
              summary: "a backup writer is down, or Prometheus does not have its metrics"
              what_to_do: "Check that the writer runs, and that its metrics have the job anser-backup. See deploy/docs/backup.md#alerts."

  - name: rounds do not hide failing snapshots
    interval: 1m
    input_series:
      - {series: 'anser_backup_point_timestamp_seconds{job="anser-backup", instance="a", repository="s3://b/shop", part="1/1", kind="round"}', values: '0+60x130'}
      - {series: 'anser_backup_point_timestamp_seconds{job="anser-backup", instance="a", repository="s3://b/shop", part="1/1", kind="exact"}', values: '600x130'}
    alert_rule_test:
      - {eval_time: 70m, alertname: AnserExactPointTooOld}
      - eval_time: 130m
        alertname: AnserExactPointTooOld
        exp_alerts:
          - exp_labels: {severity: ticket, repository: "s3://b/shop", part: 1/1}
            exp_annotations:
              summary: "the newest exact point of s3://b/shop is 2h 0m 0s old"
              what_to_do: "The writer's log says why its snapshots fail. Check for nodes that restart or lack disk space. See deploy/docs/backup.md#alerts."
      - {eval_time: 130m, alertname: AnserRestorePointTooOld}

  - name: exact points end with the last linearizable keyspace
    interval: 1m
    input_series:
      - {series: 'anser_backup_point_timestamp_seconds{job="anser-backup", instance="a", repository="s3://b/shop", part="1/1", kind="exact"}', values: '0+60x10 stale'}
    alert_rule_test:
      - {eval_time: 130m, alertname: AnserExactPointTooOld}

  - name: the first round has six hours, which a restart does not extend
    interval: 1m
    input_series:
      - {series: 'anser_backup_point_timestamp_seconds{job="anser-backup", instance="a", repository="s3://b/shop", part="1/1", kind="round"}', values: '0x100 stale'}
      - {series: 'anser_backup_point_timestamp_seconds{job="anser-backup", instance="b", repository="s3://b/shop", part="1/1", kind="round"}', values: '_x105 0x300'}
    alert_rule_test:
      - {eval_time: 5h, alertname: AnserRestorePointTooOld}
      - {eval_time: 5h, alertname: AnserNoRestorePoint}
      - eval_time: 365m
        alertname: AnserNoRestorePoint
        exp_alerts:
          - exp_labels: {severity: ticket, repository: "s3://b/shop", part: 1/1, kind: round}
            exp_annotations:
              summary: "s3://b/shop still has no round point"
              what_to_do: "Read the writer's log. The first round copies every key, so keep your other backups until it has ended. See deploy/docs/backup.md#alerts."

  - name: a keyspace without a feed alerts
    interval: 1m
    input_series:
      - {series: 'anser_backup_keyspaces_omitted{job="anser-backup", repository="s3://b/shop", part="1/1"}', values: '1x20 0'}
    alert_rule_test:
      - {eval_time: 10m, alertname: AnserKeyspacesNotBackedUp}
      - eval_time: 20m
        alertname: AnserKeyspacesNotBackedUp
        exp_alerts:
          - exp_labels: {severity: ticket, repository: "s3://b/shop"}
            exp_annotations:
              summary: "s3://b/shop omits selected keyspaces"
              what_to_do: "The writer's log names them. Give each a feed with `anser keyspace alter NAME --feed 24h`, and the writer a read grant, or list the other keyspaces in its --keyspace. See deploy/docs/backup.md#alerts."
      - {eval_time: 21m, alertname: AnserKeyspacesNotBackedUp}

  - name: a copy has six hours, and an old one does not alert
    interval: 1m
    input_series:
      - {series: 'anser_backup_copy_timestamp_seconds{job="anser-backup", repository="s3://b/shop", part="1/1"}', values: '0x370 22200x600'}
    alert_rule_test:
      - {eval_time: 5h, alertname: AnserKeyspaceCopyUnfinished}
      - eval_time: 365m
        alertname: AnserKeyspaceCopyUnfinished
        exp_alerts:
          - exp_labels: {severity: ticket, repository: "s3://b/shop", part: 1/1}
            exp_annotations:
              summary: "s3://b/shop has not finished copying a keyspace without a change feed"
              what_to_do: "Read the writer's log. An interrupted copy restarts, so give a large keyspace a feed with `anser keyspace alter NAME --feed 24h`. See deploy/docs/backup.md#alerts."
      - {eval_time: 16h, alertname: AnserKeyspaceCopyUnfinished}

  - name: a retention that keeps failing alerts, also across a restart
    interval: 1m
    input_series:
      - {series: 'anser_backup_retention_failing{job="anser-backup", repository="s3://b/shop", part="1/1"}', values: '1x100 0x5 1x100 0x100'}
    alert_rule_test:
      - {eval_time: 2h, alertname: AnserBackupRetentionFailing}
      - eval_time: 200m
        alertname: AnserBackupRetentionFailing
        exp_alerts:
          - exp_labels: {severity: ticket, repository: "s3://b/shop", part: 1/1}
            exp_annotations:
              summary: "--keep-for cannot delete old generations of s3://b/shop, so it keeps growing"
              what_to_do: "The writer's log has the error. Check that its credentials may list and delete objects. See deploy/docs/backup.md#alerts."
      - {eval_time: 280m, alertname: AnserBackupRetentionFailing}

  - name: a point in the future alerts until the writer is set back
    interval: 1m
    input_series:
      - {series: 'anser_backup_point_timestamp_seconds{job="anser-backup", repository="s3://b/shop", part="1/1", kind="round"}', values: '90000x10 660+60x10'}
    alert_rule_test:
      - eval_time: 8m
        alertname: AnserRestorePointInFuture
        exp_alerts:
          - exp_labels: {severity: ticket, repository: "s3://b/shop", part: 1/1}
            exp_annotations:
              summary: "the newest restore point of s3://b/shop is dated in the future"
              what_to_do: "Check the clocks of the writer and the nodes. If they are right again, the writer's log names the --misdated that it needs. See deploy/docs/backup.md#alerts."
      - {eval_time: 15m, alertname: AnserRestorePointInFuture}

  - name: one failed deletion does not alert
    interval: 1m
    input_series:
      - {series: 'anser_backup_retention_failing{job="anser-backup", repository="s3://b/shop", part="1/1"}', values: '1x10 0x200'}
    alert_rule_test:
      - {eval_time: 1h, alertname: AnserBackupRetentionFailing}
      - {eval_time: 190m, alertname: AnserBackupRetentionFailing}
