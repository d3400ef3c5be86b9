# Tests of the alerts about progress: promtool test rules docs/monitoring/alerts-test.yml
rule_files: [alerts.yml]
evaluation_interval: 10s
tests:
  - name: a leader whose service hangs gives way
    interval: 10s
    input_series:
      - series: coracle_member_stall_seconds{cluster_id="0", member_id="0", cause="service"}
        values: _ 10+10x20
      - series: coracle_service_wait_seconds{cluster_id="0", member_id="0", service_id="0"}
        values: 0+10x20
      - series: coracle_member_give_ways_total{cluster_id="0", member_id="0"}
        values: 0 1x20
      - series: coracle_cluster_members{cluster_id="0", member_id="1"}
        values: 3x20
      - series: coracle_cluster_sound_members{cluster_id="0", member_id="1"}
        values: 3 2x20
      - series: coracle_member_commit_wait_seconds{cluster_id="0", member_id="1"}
        values: 0x20
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="CoracleMemberStalled"}', value: 1}
          - {labels: '{alertname="CoracleServiceStuck"}', value: 1}
          - {labels: '{alertname="CoracleLeaderGaveWay"}', value: 1}
          - {labels: '{alertname="CoracleTooFewSoundMembers"}', value: 1}
  - name: a commit position that stands still raises one alert for the cluster
    interval: 10s
    input_series:
      - series: coracle_member_commit_wait_seconds{cluster_id="0", member_id="0"}
        values: 0+10x5
      - series: coracle_member_commit_wait_seconds{cluster_id="0", member_id="1"}
        values: 0+10x5
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20s
        exp_samples:
          - {labels: '{alertname="CoracleNothingCommitted"}', value: 1}
  - name: a step of 20 s on all members raises no alert
    interval: 10s
    input_series:
      - series: coracle_member_stall_seconds{cluster_id="0", member_id="0", cause="service"}
        values: _ 10 20 stale
      - series: coracle_service_wait_seconds{cluster_id="0", member_id="0", service_id="0"}
        values: 0 10 20 0x20
      - series: coracle_cluster_members{cluster_id="0", member_id="0"}
        values: 3x20
      - series: coracle_cluster_sound_members{cluster_id="0", member_id="0"}
        values: 3 0 0 3x20
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[3m])
        eval_time: 3m
        exp_samples: []
  - name: backups that are old, never complete or behind raise alerts, and an idle one does not
    interval: 1m
    input_series:
      - series: coracle_backup_complete{instance="idle"}
        values: 1x20
      - series: coracle_backup_age_seconds{instance="idle"}
        values: 0.2x20
      - series: coracle_backup_complete{instance="refused"}
        values: 1x20
      - series: coracle_backup_age_seconds{instance="refused"}
        values: 0+60x20
      - series: coracle_backup_complete{instance="never"}
        values: 0x20
      - series: coracle_backup_age_seconds{instance="never"}
        values: 0+60x20
      - series: coracle_backup_lag_bytes{instance="slow"}
        values: 100000000x20
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="CoracleBackupOld", instance="refused"}', value: 1}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="CoracleBackupOld", instance="refused"}', value: 1}
          - {labels: '{alertname="CoracleBackupOld", instance="never"}', value: 1}
          - {labels: '{alertname="CoracleBackupBehind", instance="slow"}', value: 1}
  - name: uploads that stay old or keep failing raise alerts, and a short outage does not
    interval: 1m
    input_series:
      - series: coracle_backup_upload_ready{instance="down"}
        values: 0x40
      - series: coracle_backup_upload_errors_total{instance="retention"}
        values: 0x4 1x9 2x9 3x9 4x9
      - series: coracle_backup_upload_ready{instance="outage"}
        values: 1x9 0x4 1x25
      - series: coracle_backup_upload_errors_total{instance="outage"}
        values: 0x9 6+6x4 30x25
    promql_expr_test:
      - expr: count by (alertname, instance) (count_over_time(ALERTS{alertstate="firing"}[40m]))
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="CoracleUploadOld", instance="down"}', value: 1}
          - {labels: '{alertname="CoracleUploadFailing", instance="retention"}', value: 1}
  - name: an outbox that is half full raises one alert for all members, until it is emptied
    interval: 1m
    input_series:
      - series: coracle_service_outbox_fill_percent{cluster_id="0", member_id="0", service_id="0"}
        values: 1 49 50 0
      - series: coracle_service_outbox_fill_percent{cluster_id="0", member_id="1", service_id="0"}
        values: 1 49 50 0
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertstate="firing"}[4m])
        eval_time: 3m
        exp_samples:
          - labels: >-
              {alertname="CoracleOutboxFilling", alertstate="firing", cluster_id="0", service_id="0", severity="warning"}
            value: 6 # the evaluations of one minute
  - name: keys raise alerts a month before they expire, and refusals only if they go on
    interval: 1m
    input_series:
      - series: coracle_encryption_shortest_validity_seconds{instance="29 days"}
        values: 2505600x10
      - series: coracle_encryption_shortest_validity_seconds{instance="31 days"}
        values: 2678400x10
      - series: coracle_encryption_key_file_invalid{instance="cut"}
        values: 1x10
      - series: coracle_encryption_refused_revoked_total{instance="once"}
        values: 0 5x9
      - series: coracle_encryption_refused_revoked_total{instance="always"}
        values: 0+5x10
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="CoracleKeyExpiring", instance="29 days"}', value: 1}
          - {labels: '{alertname="CoracleKeyFileInvalid", instance="cut"}', value: 1}
          - {labels: '{alertname="CoraclePeersRefused", instance="always"}', value: 1}
  - name: memory and keys are reported before they are full
    interval: 1m
    input_series:
      - {series: 'coracle_memory_used_bytes{instance="member"}', values: 79 79 85x3}
      - {series: 'coracle_memory_limit_bytes{instance="member"}', values: 100x5}
      - {series: 'coracle_service_key_fill_percent{instance="member"}', values: 79 79 85x3}
    promql_expr_test:
      - expr: count(ALERTS{alertname=~"CoracleMemoryLow|CoracleKeysFilling"})
        eval_time: 1m
        exp_samples: []
      - expr: count(ALERTS{alertname=~"CoracleMemoryLow|CoracleKeysFilling", alertstate="firing"})
        eval_time: 4m
        exp_samples: [{labels: '{}', value: 2}]
  - name: a quota is reported before it is full, and a lacking file if no copy comes
    interval: 1m
    input_series:
      - {series: 'coracle_service_quota_fill_percent{instance="member"}', values: 79 79 85x20}
      - {series: 'coracle_service_lacking_table_files{instance="member"}', values: 1x20}
    promql_expr_test:
      - expr: count(ALERTS{alertname=~"CoracleQuota.*|CoracleTable.*", alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: count(ALERTS{alertname=~"CoracleQuota.*|CoracleTable.*", alertstate="firing"})
        eval_time: 18m
        exp_samples: [{labels: '{}', value: 2}]
  - name: a panic is reported for a while, and its timer until it is set again
    interval: 1m
    input_series:
      - {series: 'coracle_service_failed_handlers_total{instance="member"}', values: _ 1x30}
      - {series: 'coracle_service_failed_timers{instance="member"}', values: 0 1x30}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname=~".*Fail.*", alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="CoracleHandlersFail"}', value: 1}
          - {labels: '{alertname="CoracleTimersFailed"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertname=~".*Fail.*", alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CoracleTimersFailed"}', value: 1}
  - name: a member that copies events is reported only if that takes long, and a loss at once
    interval: 1m
    input_series:
      - {series: 'coracle_service_feed_missing_events{instance="member"}', values: 9x40}
      - {series: 'coracle_service_feed_missing_events{instance="quick"}', values: 9x10 0x30}
      - {series: 'coracle_service_feed_lost_events{instance="member"}', values: 0 5x40}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname=~"CoracleFeed.*", alertstate="firing"})
        eval_time: 3m
        exp_samples: [{labels: '{alertname="CoracleFeedEventsLost"}', value: 1}]
      - expr: count by (instance) (ALERTS{alertname="CoracleFeedIncomplete", alertstate="firing"})
        eval_time: 31m
        exp_samples: [{labels: '{instance="member"}', value: 1}]
  - name: a wrong clock raises an alert if it stays wrong
    interval: 1m
    input_series:
      - {series: 'coracle_member_clock_fault{instance="stays"}', values: 0 1 1 1}
      - {series: 'coracle_member_clock_fault{instance="was set"}', values: 0 1 0 0}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CoracleClockWrong", alertstate="firing"})
        eval_time: 3m
        exp_samples: [{labels: '{instance="stays"}', value: 1}]
  - name: a gateway is reported if it fails calls, and not if callers make mistakes
    interval: 1m
    input_series:
      - {series: 'coracle_gateway_responses_total{instance="fails",status="200"}', values: 0+90x10}
      - {series: 'coracle_gateway_responses_total{instance="fails",status="503"}', values: 0+10x10}
      - {series: 'coracle_gateway_responses_total{instance="sound",status="400"}', values: 0+90x10}
      - {series: 'coracle_gateway_responses_total{instance="sound",status="503"}', values: 0+1x10}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CoracleGatewayFailsCalls", alertstate="firing"})
        eval_time: 9m
        exp_samples: [{labels: '{instance="fails"}', value: 1}]
