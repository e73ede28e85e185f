# Prometheus alerts for `anser backup --repository`. The limits suit --follow with its default intervals. The Helm chart replaces
# them with backup.maxPointAge and backup.maxExactPointAge. Verify them with `promtool test rules anser-repository-alerts-test.yml`.

groups:
  - name: anser-repository
    rules:
      # A dead writer exports nothing, so its last point is remembered for a day. The value 0 means that there is no point yet.
      - alert: AnserRestorePointTooOld
        expr: >-
          time() - (
            max by (repository, part) (max_over_time(anser_backup_point_timestamp_seconds{job="anser-backup", kind="round"}[1d])) > 0
          ) > 900
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "the newest restore point of {{ $labels.repository }} is {{ $value | humanizeDuration }} old"
          what_to_do: "Check that the writer runs, and read its log. It resumes once it reaches the repository and a majority of every partition. See deploy/docs/backup.md#alerts."

      # This range only bridges restarts, since the series also ends with the last linearizable keyspace.
      - alert: AnserExactPointTooOld
        expr: >-
          time() - (
            max by (repository, part) (max_over_time(anser_backup_point_timestamp_seconds{job="anser-backup", kind="exact"}[10m])) > 0
          ) > 3600
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "the newest exact point of {{ $labels.repository }} is {{ $value | humanizeDuration }} old"
          what_to_do: "The writer's log says why its snapshots fail. Check for nodes that restart or lack disk space. See deploy/docs/backup.md#alerts."

      # The age of such a point is negative, so it would hide a writer that has stopped.
      - alert: AnserRestorePointInFuture
        expr: >-
          max by (repository, part) (anser_backup_point_timestamp_seconds{job="anser-backup", kind="round"}) - time() > 60
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "the newest restore point of {{ $labels.repository }} is dated in the future"
          what_to_do: "Check the clocks of the writer and the nodes. If they are right again, the writer's log names the --misdated that it needs. See deploy/docs/backup.md#alerts."

      - alert: AnserNoRestorePoint
        expr: >-
          max by (repository, part, kind) (max_over_time(anser_backup_point_timestamp_seconds{job="anser-backup"}[10m])) == 0
        for: 6h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.repository }} still has no {{ $labels.kind }} point"
          what_to_do: "Read the writer's log. The first round copies every key, so keep your other backups until it has ended. See deploy/docs/backup.md#alerts."

      - alert: AnserKeyspacesNotBackedUp
        expr: >-
          max by (repository) (anser_backup_keyspaces_omitted{job="anser-backup"}) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.repository }} omits selected keyspaces"
          what_to_do: "The writer's log names them. Give each a feed with `anser keyspace alter NAME --feed 24h`, and the writer a read grant, or list the other keyspaces in its --keyspace. See deploy/docs/backup.md#alerts."

      # The series is 0 from the start of each generation until it has copied every keyspace without a feed.
      - alert: AnserKeyspaceCopyUnfinished
        expr: >-
          max by (repository, part) (max_over_time(anser_backup_copy_timestamp_seconds{job="anser-backup"}[10m])) == 0
        for: 6h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.repository }} has not finished copying a keyspace without a change feed"
          what_to_do: "Read the writer's log. An interrupted copy restarts, so give a large keyspace a feed with `anser keyspace alter NAME --feed 24h`. See deploy/docs/backup.md#alerts."

      # The range bridges restarts, and the runs of a job, each of which starts at 0.
      - alert: AnserBackupRetentionFailing
        expr: >-
          max by (repository, part) (max_over_time(anser_backup_retention_failing{job="anser-backup"}[1h])) > 0
        for: 3h
        labels: {severity: ticket}
        annotations:
          summary: "--keep-for cannot delete old generations of {{ $labels.repository }}, so it keeps growing"
          what_to_do: "The writer's log has the error. Check that its credentials may list and delete objects. See deploy/docs/backup.md#alerts."

      # The second case covers a writer without a target: its pod or its metrics file does not exist.
      - alert: AnserBackupWriterNotScraped
        expr: >-
          up{job="anser-backup"} == 0
          or on () absent(anser_backup_point_timestamp_seconds{job="anser-backup"})
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "a backup writer is down, or Prometheus does not have its metrics"
          what_to_do: "Check that the writer runs, and that its metrics have the job anser-backup. See deploy/docs/backup.md#alerts."
