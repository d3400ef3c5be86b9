# Alert rules for Prometheus. docs/operating/alerts.md says what to do for each alert.
# The rules expect the scrape jobs to be called "coracle" and "coracle-gateway", and each cluster to
# have its own id.
groups:
  - name: coracle
    rules:
      - alert: CoracleDown
        expr: up{job="coracle"} == 0 or coracle_healthy == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not run, needs a restart, or cannot be reached"
      - alert: CoracleNoLeader
        expr: max by (job, cluster_id) (coracle_member_is_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster_id }} has no leader"
      - alert: CoracleNothingCommitted
        expr: max by (job, cluster_id) (coracle_member_commit_wait_seconds) > 10
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster_id }} commits nothing, although messages wait"
      - alert: CoracleMemberStalled
        expr: coracle_member_stall_seconds > 0
        for: 20s
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member_id }} is stalled, with the cause {{ $labels.cause }}"
      - alert: CoracleServiceStuck
        expr: coracle_service_wait_seconds > 60
        labels: {severity: critical}
        annotations:
          summary: "Service {{ $labels.service_id }} of member {{ $labels.member_id }} does not advance"
      - alert: CoracleTooFewSoundMembers
        expr: >-
          max by (job, cluster_id) (coracle_cluster_sound_members)
          < max by (job, cluster_id) (coracle_cluster_members)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ $value }} members of cluster {{ $labels.cluster_id }} are sound"
      - alert: CoracleLeaderGaveWay
        expr: increase(coracle_member_give_ways_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member_id }} was stalled, and has given up its leadership"
      - alert: CoracleMemberNotInService
        expr: coracle_member_has_leader == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member_id }} neither leads nor follows"
      - alert: CoracleSuspended
        expr: max by (job, cluster_id) (coracle_member_state == bool 2) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster_id }} is suspended"
      - alert: CoracleFrequentElections
        expr: increase(coracle_member_elections_total[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member_id }} had more than 5 elections in 15 minutes"
      - alert: CoracleFollowerBehind
        expr: coracle_follower_lag_bytes > 64e6 or coracle_follower_silence_seconds > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.follower_id }} does not keep up with the leader"
      - alert: CoracleServiceBehind
        expr: coracle_service_lag_bytes > 4e6
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Service {{ $labels.service_id }} of member {{ $labels.member_id }} is behind the log"
      - alert: CoracleSnapshotOld
        expr: coracle_member_commit_position_bytes - coracle_member_snapshot_position_bytes > 10e9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Member {{ $labels.member_id }} would replay more than 10 GB at its next start"
      - alert: CoracleSnapshotFailed
        expr: coracle_member_snapshot_failed == 1
        labels: {severity: warning}
        annotations:
          summary: "No quorum has recorded the last snapshot of cluster {{ $labels.cluster_id }}"
      - alert: CoracleDiskFilling
        expr: coracle_archive_free_bytes < 1e9 or predict_linear(coracle_archive_free_bytes[1h], 4 * 3600) < 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full, or will be within 4 hours"
      - alert: CoracleSharedMemoryLow
        expr: coracle_driver_free_bytes < 64e6
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The driver of {{ $labels.instance }} has little room for new streams"
      - alert: CoracleCorruptRecording
        expr: coracle_archive_corrupt_recordings > 0
        labels: {severity: critical}
        annotations:
          summary: "The archive of {{ $labels.instance }} has a corrupt recording"
      - alert: CoraclePieceLost
        expr: coracle_member_lost_holes > 0
        labels: {severity: critical}
        annotations:
          summary: "No member has a piece that is damaged on {{ $labels.instance }}"
      - alert: CoracleBackupOld
        expr: >-
          coracle_backup_age_seconds > 60 and coracle_backup_complete == 1
          or max_over_time(coracle_backup_complete[15m]) == 0 and coracle_backup_complete offset 15m
        labels: {severity: critical}
        annotations:
          summary: "The backup {{ $labels.instance }} lacks the newest part of the log"
      - alert: CoracleBackupBehind
        expr: coracle_backup_lag_bytes > 64 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The backup {{ $labels.instance }} copies the log too slowly"
      - alert: CoracleUploadOld
        expr: coracle_backup_upload_ready == 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "The store of the backup {{ $labels.instance }} lacks the newest part of the log"
      - alert: CoracleUploadFailing
        expr: increase(coracle_backup_upload_errors_total[15m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Uploads or the retention of the backup {{ $labels.instance }} keep failing"
      - alert: CoracleStatesDiffer
        expr: coracle_member_state_mismatches_total > 0
        labels: {severity: critical}
        annotations:
          summary: "The members of cluster {{ $labels.cluster_id }} have different states"
      - alert: CoracleAnswersWait
        expr: coracle_member_fingerprint_wait > 1
        labels: {severity: critical}
        annotations:
          summary: "The answers of cluster {{ $labels.cluster_id }} wait for a fingerprint"
      - alert: CoracleBuildsDiffer
        expr: coracle_member_output_held > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The members of cluster {{ $labels.cluster_id }} run different builds"
      - alert: CoracleClockWrong
        expr: coracle_member_clock_fault > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from those of the other members"
      - alert: CoracleMemoryLow
        expr: coracle_memory_used_bytes / coracle_memory_limit_bytes >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory"
      - alert: CoracleFull
        expr: max by (cluster_id, service_id) (coracle_service_full) > 0
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster_id }} refuses growth: a member is short of disk or memory"
      - alert: CoracleQuotaFilling
        expr: max by (cluster_id, service_id) (coracle_service_quota_fill_percent) >= 80
        labels: {severity: warning}
        annotations:
          summary: "The tables of cluster {{ $labels.cluster_id }} use {{ $value }} % of their quota"
      - alert: CoracleTableFilesLacking
        expr: coracle_service_lacking_table_files > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lacks {{ $value }} files of its tables on disk"
      - alert: CoracleKeysFilling
        expr: max by (cluster_id, service_id) (coracle_service_key_fill_percent) >= 80
        labels: {severity: warning}
        annotations:
          summary: "A caller of cluster {{ $labels.cluster_id }} runs out of room for idempotency keys"
      - alert: CoracleHandlersFail
        # The series begins with the first failure, which `increase` does not see.
        expr: >-
          increase(coracle_service_failed_handlers_total[10m]) > 0
          or (coracle_service_failed_handlers_total > 0
          unless coracle_service_failed_handlers_total offset 10m)
        labels: {severity: warning}
        annotations:
          summary: "Commands or timers have panicked on {{ $labels.instance }}"
      - alert: CoracleTimersFailed
        expr: coracle_service_failed_timers > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} timers of {{ $labels.instance }} wait to be set again"
      - alert: CoracleSessionLimit
        expr: increase(coracle_member_sessions_over_limit_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Cluster {{ $labels.cluster_id }} refuses clients, because too many sessions are open"
      - alert: CoracleOutboxFilling
        expr: max by (cluster_id, service_id) (coracle_service_outbox_fill_percent) >= 50
        labels: {severity: warning}
        annotations:
          summary: "A recipient of reports of cluster {{ $labels.cluster_id }} does not keep up"
      - alert: CoracleFeedIncomplete
        expr: coracle_service_feed_missing_events > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot copy events that it lacks"
      - alert: CoracleFeedEventsLost
        expr: coracle_service_feed_lost_events > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} events of the feed of cluster {{ $labels.cluster_id }} are lost"
      - alert: CoracleFeedUnwritable
        expr: coracle_service_feed_write_failure > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its feed"
      - alert: CoracleFeedForeignFiles
        expr: coracle_service_feed_foreign_files > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The feed of {{ $labels.instance }} has files of another history"
      - alert: CoracleKeyExpiring
        expr: coracle_encryption_shortest_validity_seconds < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A key of {{ $labels.instance }} or of a peer expires in {{ $value | humanizeDuration }}"
      - alert: CoracleKeyFileInvalid
        expr: coracle_encryption_key_file_invalid == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its key file"
      - alert: CoraclePeersRefused
        expr: >-
          rate(coracle_encryption_refused_clear_text_total[2m]) > 0
          or rate(coracle_encryption_refused_foreign_key_total[2m]) > 0
          or rate(coracle_encryption_refused_expired_total[2m]) > 0
          or rate(coracle_encryption_refused_revoked_total[2m]) > 0
          or rate(coracle_encryption_refused_role_total[2m]) > 0
          or rate(coracle_member_unauthorised_messages_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps refusing a peer"
      - alert: CoracleGatewayDown
        expr: up{job="coracle-gateway"} == 0 or coracle_gateway_healthy == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The gateway {{ $labels.instance }} cannot serve its callers"
      - alert: CoracleGatewayFailsCalls
        expr: >-
          sum without (status) (rate(coracle_gateway_responses_total{status=~"5.."}[2m]))
          > 0.05 * sum without (status) (rate(coracle_gateway_responses_total[2m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} fails many calls"
      - alert: CoracleGatewayFull
        expr: >-
          coracle_gateway_connections > 0.9 * coracle_gateway_max_connections
          or coracle_gateway_memory_bytes > 0.9 * coracle_gateway_max_memory_bytes
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} is nearly full"
      - alert: CoracleGatewayCertificateExpiring
        expr: coracle_gateway_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of the gateway {{ $labels.instance }} expires soon"
      - alert: CoracleGatewayFilesInvalid
        expr: increase(coracle_gateway_failed_reloads_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} has refused a change of its files"
      - alert: CoracleGatewayJwtKeysStale
        expr: coracle_gateway_jwt_keys_stale == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} cannot read the keys of the identity provider"
      - alert: CoraclePacketLoss
        expr: rate(coracle_driver_sent_naks_total[5m]) > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} loses datagrams"
      - alert: CoracleSlowCycles
        expr: >-
          increase(coracle_member_slow_cycles_total[10m]) > 3
          or increase(coracle_driver_slow_cycles_total[10m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "The threads of {{ $labels.instance }} stall"
      - alert: CoracleErrors
        expr: >-
          rate(coracle_member_errors_total[2m]) > 0 or rate(coracle_service_errors_total[2m]) > 0
          or rate(coracle_archive_errors_total[2m]) > 0 or rate(coracle_driver_errors_total[2m]) > 0
          or rate(coracle_backup_errors_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps recording errors"
