# promtool test rules rules_test.yml
# Test time starts at 0, so a timestamp is the number of seconds since the start.
rule_files: [rules.yml]
evaluation_interval: 5m
tests:
  - name: nothing fires on a healthy cluster
    interval: 1m
    input_series:
      - {series: 'up{job="muster", instance="n1"}', values: 1x300}
      - {series: 'muster_cluster_has_leader{job="muster", instance="n1"}', values: 1x300}
      - {series: 'muster_cluster_failure_tolerance{job="muster", instance="n1"}', values: 1x300}
      - {series: 'muster_cluster_members{job="muster", instance="n1"}', values: 3x300}
      - {series: 'thanos_receive_replication_factor{job="muster", instance="n1"}', values: 3x300}
      - {series: 'muster_cluster_diverged_members{job="muster", instance="n1"}', values: 0x300}
      - {series: 'muster_cluster_halted{job="muster", instance="n1"}', values: 0x300}
      - {series: 'http_requests_total{job="muster", instance="n1", handler="receive", code="204"}', values: 0+1000x300}
      - {series: 'http_requests_total{job="muster", instance="n1", handler="receive", code="503"}', values: 0+5x300}
      - {series: 'muster_ingest_samples_acknowledged_total{job="muster", instance="n1", tenant="a"}', values: 0+1000x300}
      - {series: 'muster_ingest_samples_refused_total{job="muster", instance="n1", tenant="a", reason="too old"}', values: 0+5x300}
      - {series: 'muster_query_incomplete_total{job="muster", instance="n1"}', values: 7x300}
      - {series: 'muster_ingest_memory_held_bytes{job="muster", instance="n1"}', values: 60x300}
      - {series: 'muster_ingest_memory_budget_bytes{job="muster", instance="n1"}', values: 100x300}
      - {series: 'muster_ingest_memory_held_bytes{job="muster", instance="n2"}', values: 60x300}
      - {series: 'muster_ingest_memory_budget_bytes{job="muster", instance="n2"}', values: 0x300}
      - {series: 'muster_cluster_disk_free_bytes{job="muster", instance="n1"}', values: 5000000000x300}
      - {series: 'muster_cluster_clock_offset_seconds{job="muster", instance="n1"}', values: -0.5x300}
      - {series: 'muster_cluster_certificate_expires_timestamp_seconds{job="muster", instance="n1"}', values: 2592000x300}
      - {series: 'muster_served_certificate_expires_timestamp_seconds{job="muster", instance="n1", flag="web.config.file"}', values: 2592000x300}
      - {series: 'muster_served_certificate_expires_timestamp_seconds{job="muster", instance="n1", flag="grpc.tls-cert"}', values: 0x300}
      - {series: 'muster_door_tls_failures_total{job="muster", instance="n1", door="write"}', values: 0+0.1x300}
      - {series: 'muster_cluster_ca_expires_timestamp_seconds{job="muster", instance="n1"}', values: 315360000x300}
      - {series: 'muster_cluster_certificate_expires_timestamp_seconds{job="muster", instance="in-no-cluster"}', values: 0x300}
      - {series: 'muster_cluster_ca_expires_timestamp_seconds{job="muster", instance="in-no-cluster"}', values: 0x300}
      - {series: 'muster_ship_oldest_pending_timestamp_seconds{job="muster", instance="n1"}', values: 0x300}
      - {series: 'muster_tsdb_cut_failures_total{job="muster", instance="n1"}', values: 2x300}
      - {series: 'muster_bucket_retention_failures_total{job="muster", instance="n1"}', values: 2x300}
      - {series: 'muster_bucket_unserved_blocks{job="muster", instance="n1", age="old"}', values: 0x300}
      - {series: 'muster_bucket_compaction_lag_seconds{job="muster", instance="n1"}', values: 3600x300}
      - {series: 'muster_bucket_blocked_tasks{job="muster", instance="n1", reason="failed"}', values: 0x300}
      - {series: 'muster_bucket_lost_blocks{job="muster", instance="n1"}', values: 0x300}
      - {series: 'muster_bucket_read_only{job="muster", instance="n1"}', values: 0x300}
      - {series: 'muster_tsdb_damaged_blocks{job="muster", instance="n1"}', values: 0x300}
      - {series: 'muster_snapshot_failures_total{job="muster", instance="n1", place="local"}', values: 2x300}
      - {series: 'muster_rule_groups_failing{job="muster", instance="n1"}', values: 0x300}
      - {series: 'muster_rule_groups_late{job="muster", instance="n1"}', values: 0x300}
      - {series: 'muster_rule_notifications_failed_total{job="muster", instance="n1"}', values: 4x300}
      - {series: 'muster_rule_notifications_undelivered_tenants{job="muster", instance="n1"}', values: 0x300}
      - {series: 'muster_repair_lacking_minutes{job="muster", instance="n1"}', values: 0x300}
      - {series: 'muster_backfill_progress_ratio{job="muster", instance="n1"}', values: 1x300}
      - {series: 'muster_backfill_progress_ratio{job="muster", instance="fetches-for-long"}', values: 0.5x300}
      - {series: 'muster_repair_samples_total{job="muster", instance="n1"}', values: 7x300}
      - {series: 'muster_repair_lacking_minutes{job="muster", instance="fetches-for-long"}', values: 400-1x300}
      - {series: 'muster_repair_samples_total{job="muster", instance="fetches-for-long"}', values: 0+1000x300}
    promql_expr_test:
      - {expr: 'count(ALERTS) or vector(0)', eval_time: 5h, exp_samples: [{labels: '{}', value: 0}]}
      - expr: round(job:muster_ingest_writes_failed:ratio_rate5m * 1005)
        eval_time: 5h
        exp_samples: [{labels: '{job="muster"}', value: 5}]

  - name: no failure tolerance alert with fewer than three replicas or nodes
    interval: 1m
    input_series:
      - {series: 'muster_cluster_failure_tolerance{job="muster-small"}', values: 0x60}
      - {series: 'muster_cluster_members{job="muster-small"}', values: 2x60}
      - {series: 'thanos_receive_replication_factor{job="muster-small"}', values: 2x60}
      - {series: 'muster_cluster_failure_tolerance{job="muster-one"}', values: 0x60}
      - {series: 'muster_cluster_members{job="muster-one"}', values: 5x60}
      - {series: 'thanos_receive_replication_factor{job="muster-one"}', values: 1x60}
      - {series: 'muster_cluster_failure_tolerance{job="muster-two"}', values: 0x60}
      - {series: 'muster_cluster_members{job="muster-two"}', values: 5x60}
      - {series: 'thanos_receive_replication_factor{job="muster-two"}', values: 2x60}
    alert_rule_test:
      - {eval_time: 1h, alertname: MusterNoFailureTolerance, exp_alerts: []}

  - name: each alert fires, but only after its pending period
    interval: 1m
    input_series:
      - {series: 'up{job="muster", instance="n3"}', values: 0x600}
      - {series: 'up{job="muster", instance="n1"}', values: 1x600}
      - {series: 'up{job="other", instance="db"}', values: 0x600}
      - {series: 'muster_cluster_has_leader{job="muster", instance="n3"}', values: 0x600}
      - {series: 'muster_cluster_failure_tolerance{job="muster", instance="n1"}', values: 0x600}
      - {series: 'muster_cluster_members{job="muster", instance="n1"}', values: 3x600}
      - {series: 'thanos_receive_replication_factor{job="muster", instance="n1"}', values: 3x600}
      - {series: 'muster_cluster_diverged_members{job="muster", instance="n1"}', values: 1x600}
      - {series: 'muster_cluster_halted{job="muster", instance="n2"}', values: 1x600}
      - {series: 'http_requests_total{job="muster", instance="n1", handler="receive", code="204"}', values: 0+900x600}
      - {series: 'http_requests_total{job="muster", instance="n1", handler="receive", code="503"}', values: 0+100x600}
      - {series: 'http_requests_total{job="muster", instance="n1", handler="receive", code="413", tenant="a"}', values: 0+1x600}
      - {series: 'muster_ingest_requests_limited_total{job="muster", instance="n1", tenant="a", limit="samples_per_second"}', values: 0+1x600}
      - {series: 'muster_ingest_requests_untrusted_total{job="muster", instance="n1"}', values: 0+1x600}
      - {series: 'muster_ingest_samples_acknowledged_total{job="muster", instance="n1", tenant="a"}', values: 0+750x600}
      - {series: 'muster_ingest_samples_refused_total{job="muster", instance="n1", tenant="a", reason="too old"}', values: 0+250x600}
      - {series: 'muster_tenant_limit_used_ratio{job="muster", instance="n1", tenant="a", limit="active_series"}', values: 0.9x600}
      - {series: 'muster_tenant_limit_used_ratio{job="muster", instance="n2", tenant="a", limit="active_series"}', values: 0.85x600}
      - {series: 'muster_query_incomplete_total{job="muster", instance="n1"}', values: 0+1x600}
      - {series: 'muster_ingest_memory_held_bytes{job="muster", instance="n1"}', values: 72x600}
      - {series: 'muster_ingest_memory_budget_bytes{job="muster", instance="n1"}', values: 100x600}
      - {series: 'muster_cluster_disk_free_bytes{job="muster", instance="n1"}', values: 1073741824x600}
      - {series: 'muster_cluster_clock_offset_seconds{job="muster", instance="n1"}', values: -20x600}
      - {series: 'muster_cluster_certificate_expires_timestamp_seconds{job="muster", instance="n1"}', values: 90000x600}
      - {series: 'muster_served_certificate_expires_timestamp_seconds{job="muster", instance="n1", flag="web.config.file"}', values: 90000x600}
      - {series: 'muster_door_tls_failures_total{job="muster", instance="n1", door="write"}', values: 0+12x600}
      - {series: 'muster_cluster_ca_expires_timestamp_seconds{job="muster", instance="n1"}', values: 2592000x600}
      - {series: 'muster_ship_oldest_pending_timestamp_seconds{job="muster", instance="n1"}', values: 3600x600}
      - {series: 'muster_tsdb_cut_failures_total{job="muster", instance="n1"}', values: 0+1x600}
      - {series: 'muster_bucket_retention_failures_total{job="muster", instance="n1"}', values: 0+1x600}
      - {series: 'muster_bucket_unserved_blocks{job="muster", instance="n1", age="old"}', values: 1x600}
      - {series: 'muster_bucket_compaction_lag_seconds{job="muster", instance="n1"}', values: 90000x600}
      - {series: 'muster_bucket_blocked_tasks{job="muster", instance="n1", reason="failed"}', values: 1x600}
      - {series: 'muster_bucket_lost_blocks{job="muster", instance="n1"}', values: 1x600}
      - {series: 'muster_bucket_read_only{job="muster", instance="n1"}', values: 1x600}
      - {series: 'muster_tsdb_damaged_blocks{job="muster", instance="n1"}', values: 1x600}
      - {series: 'muster_snapshot_failures_total{job="muster", instance="n1", place="bucket"}', values: 0+1x600}
      - {series: 'muster_rule_groups_failing{job="muster", instance="n1"}', values: 1x600}
      - {series: 'muster_rule_groups_late{job="muster", instance="n1"}', values: 2x600}
      - {series: 'muster_cluster_impaired{job="muster", instance="n1", cause="link"}', values: 1x600}
      - {series: 'muster_cluster_impaired{job="muster", instance="n1", cause="disk"}', values: 0x600}
      - {series: 'muster_rule_notifications_failed_total{job="muster", instance="n1"}', values: 0+1x600}
      - {series: 'muster_rule_notifications_undelivered_tenants{job="muster", instance="n1"}', values: 1x600}
      - {series: 'muster_repair_lacking_minutes{job="muster", instance="n3"}', values: 14x600}
      - {series: 'muster_backfill_progress_ratio{job="muster", instance="n3"}', values: 0.5x600}
      - {series: 'muster_repair_samples_total{job="muster", instance="n3"}', values: 7x600}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="MusterNodeDown"}', value: 1}
          - {labels: '{alertname="MusterNoLeader"}', value: 1}
          - {labels: '{alertname="MusterNodeImpaired"}', value: 1}
          - {labels: '{alertname="MusterDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="MusterClockOff"}', value: 1}
          - {labels: '{alertname="MusterServedCertificateExpires"}', value: 1}
          - {labels: '{alertname="MusterBucketBlocksUnreadable"}', value: 1}
          - {labels: '{alertname="MusterBlockNotWritten"}', value: 1}
          - {labels: '{alertname="MusterBlockDamaged"}', value: 1}
          - {labels: '{alertname="MusterBackupFails"}', value: 1}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 9h30m
        exp_samples:
          - {labels: '{alertname="MusterNodeDown"}', value: 1}
          - {labels: '{alertname="MusterNoLeader"}', value: 1}
          - {labels: '{alertname="MusterNodeImpaired"}', value: 1}
          - {labels: '{alertname="MusterNoFailureTolerance"}', value: 1}
          - {labels: '{alertname="MusterControlStateDiffers"}', value: 2}
          - {labels: '{alertname="MusterWritesFail"}', value: 1}
          - {labels: '{alertname="MusterSamplesRefused"}', value: 1}
          - {labels: '{alertname="MusterWritesRefused"}', value: 3}
          - {labels: '{alertname="MusterTenantNearLimit"}', value: 1}
          - {labels: '{alertname="MusterQueriesIncomplete"}', value: 1}
          - {labels: '{alertname="MusterMemoryNearBudget"}', value: 1}
          - {labels: '{alertname="MusterDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="MusterClockOff"}', value: 1}
          - {labels: '{alertname="MusterCertificateExpires"}', value: 1}
          - {labels: '{alertname="MusterServedCertificateExpires"}', value: 1}
          - {labels: '{alertname="MusterTLSFails"}', value: 1}
          - {labels: '{alertname="MusterCAExpires"}', value: 1}
          - {labels: '{alertname="MusterNodeLacksSamples"}', value: 1}
          - {labels: '{alertname="MusterBackfillStuck"}', value: 1}
          - {labels: '{alertname="MusterBlocksNotInBucket"}', value: 1}
          - {labels: '{alertname="MusterBucketRetentionFails"}', value: 1}
          - {labels: '{alertname="MusterBucketCompactionBehind"}', value: 1}
          - {labels: '{alertname="MusterBucketTasksBlocked"}', value: 1}
          - {labels: '{alertname="MusterBucketBlocksLost"}', value: 1}
          - {labels: '{alertname="MusterBucketReadOnly"}', value: 1}
          - {labels: '{alertname="MusterBucketBlocksUnreadable"}', value: 1}
          - {labels: '{alertname="MusterBlockNotWritten"}', value: 1}
          - {labels: '{alertname="MusterBlockDamaged"}', value: 1}
          - {labels: '{alertname="MusterBackupFails"}', value: 1}
          - {labels: '{alertname="MusterRuleGroupsFail"}', value: 1}
          - {labels: '{alertname="MusterRuleGroupsLate"}', value: 1}
          - {labels: '{alertname="MusterNotificationsFail"}', value: 2}
    alert_rule_test: # rendered summaries
      - eval_time: 9h30m
        alertname: MusterNodeLacksSamples
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, instance: n3}
            exp_annotations: {summary: "n3 is missing 14 minutes of samples and cannot fetch them from other replicas: muster cluster status", runbook_url: "http://n1/docs/runbooks.md#musternodelackssamples"}
      - eval_time: 9h30m
        alertname: MusterSamplesRefused
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, tenant: a}
            exp_annotations: {summary: "a: 25% of samples are permanently refused: see the node logs for examples", runbook_url: "http://n1/docs/runbooks.md#mustersamplesrefused"}
      - eval_time: 9h30m
        alertname: MusterDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: critical, job: muster, instance: n1}
            exp_annotations: {summary: "n1 has 1GiB of free disk space and refuses samples below 256 MiB: free disk space", runbook_url: "http://n1/docs/runbooks.md#musterdisknearlyfull"}
      - eval_time: 9h30m
        alertname: MusterBlocksNotInBucket
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, instance: n1}
            exp_annotations: {summary: "n1 has a block that ended 8h 30m 0s ago and is not in the bucket: muster cluster status", runbook_url: "http://n1/docs/runbooks.md#musterblocksnotinbucket"}

  - name: a throttled tenant is no failure of the cluster
    interval: 1m
    input_series:
      - {series: 'http_requests_total{job="muster", instance="n1", handler="receive", tenant="b", code="204"}', values: 0+1000x60}
      - {series: 'http_requests_total{job="muster", instance="n1", handler="receive", tenant="a", code="503"}', values: 0+500x60}
      - {series: 'muster_ingest_requests_throttled_total{job="muster", instance="n1", tenant="a"}', values: 0+500x60}
      - {series: 'muster_ingest_tenant_throttled{job="muster", instance="n1", tenant="a", cause="series"}', values: 1x60}
      - {series: 'muster_ingest_tenant_throttled{job="muster", instance="n1", tenant="b", cause="backlog"}', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname, tenant) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="MusterTenantThrottled", tenant="a"}', value: 1}

  - name: a failing group alerts although it moves, and one failed notification does not
    interval: 1m
    input_series:
      - {series: 'muster_rule_groups_failing{job="muster", instance="n1"}', values: 1x7 0x20}
      - {series: 'muster_rule_groups_failing{job="muster", instance="n2"}', values: 0x7 1x20}
      - {series: 'muster_rule_notifications_failed_total{job="muster", instance="n1"}', values: 0x7 1x20}
    promql_expr_test:
      - expr: count by (alertname) (count_over_time(ALERTS{alertstate="firing"}[20m]))
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="MusterRuleGroupsFail"}', value: 1}

  - name: only the loss of all default Alertmanagers pages
    interval: 1m
    input_series:
      - {series: 'muster_rule_notifications_failed_total{job="muster", instance="one"}', values: 0+1x40}
      - {series: 'muster_rule_notifications_undelivered_tenants{job="muster", instance="one"}', values: 0x10 1x3 0x30}
      - {series: 'muster_rule_notifications_failed_total{job="muster", instance="all"}', values: 0+1x40}
      - {series: 'muster_rule_notifications_undelivered_tenants{job="muster", instance="all"}', values: 2x40}
    promql_expr_test:
      - expr: count by (instance, severity) (count_over_time(ALERTS{alertstate="firing"}[40m]))
        eval_time: 40m
        exp_samples:
          - {labels: '{instance="one", severity="warning"}', value: 1}
          - {labels: '{instance="all", severity="warning"}', value: 1}
          - {labels: '{instance="all", severity="critical"}', value: 1}

  - name: a warning becomes critical shortly before its loss
    interval: 1m
    input_series:
      - {series: 'muster_ingest_tenant_throttled{job="muster", instance="n1", tenant="lasting", cause="series"}', values: 1x70}
      - {series: 'muster_ingest_tenant_throttled{job="muster", instance="n1", tenant="brief", cause="series"}', values: 1x40 0x30}
      - {series: 'muster_cluster_ca_expires_timestamp_seconds{job="muster-days", instance="n1"}', values: 172800x70}
      - {series: 'muster_cluster_ca_expires_timestamp_seconds{job="muster-weeks", instance="n1"}', values: 1728000x70}
    promql_expr_test:
      - expr: count by (alertname, job, tenant) (count_over_time(ALERTS{alertstate="firing", severity="critical"}[70m]))
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="MusterTenantThrottled", job="muster", tenant="lasting"}', value: 1}
          - {labels: '{alertname="MusterCAExpires", job="muster-days"}', value: 1}

  - name: a lasting problem and a stopped tenant alert once for all nodes, and a short problem does not
    interval: 1m
    input_series:
      - {series: 'up{job="muster", instance="n1"}', values: 1x600}
      - {series: 'muster_cluster_critical_problems{job="muster", instance="n1", kind="bucket"}', values: 1x20}
      - {series: 'muster_cluster_critical_problems{job="muster", instance="n2", kind="bucket"}', values: 0x7 2x12}
      - {series: 'muster_cluster_critical_problems{job="muster", instance="n1", kind="node_down"}', values: 0x8 1x2 0x8}
      - {series: 'muster_cluster_critical_problems{job="muster", instance="n1", kind="leader"}', values: 0x20}
      - {series: 'muster_tenant_stopped{job="muster", instance="n1", tenant="a"}', values: 1x12 stale}
      - {series: 'muster_tenant_stopped{job="muster", instance="n2", tenant="a"}', values: 1x12 stale}
    alert_rule_test:
      - eval_time: 10m
        alertname: MusterUnhealthy
        exp_alerts:
          - exp_labels: {severity: critical, job: muster, kind: bucket}
            exp_annotations: {summary: "muster is unhealthy (bucket): muster cluster status", runbook_url: "http://n1/docs/runbooks.md#musterunhealthy"}
      - eval_time: 10m
        alertname: MusterTenantStopped
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, tenant: a}
            exp_annotations: {summary: "a has stopped writing: check its senders and the load balancer", runbook_url: "http://n1/docs/runbooks.md#mustertenantstopped"}
      - eval_time: 15m
        alertname: MusterTenantStopped

  - name: a token is named before its expiry, and while it is refused
    interval: 1m
    input_series:
      - {series: 'up{job="muster", instance="n1"}', values: 1x40}
      - {series: 'muster_tenant_token_expires_timestamp_seconds{job="muster", instance="n1", tenant="a", token="t1", name="prometheus"}', values: 600x9 stale}
      - {series: 'muster_tenant_token_expires_timestamp_seconds{job="muster", instance="n2", tenant="a", token="t1", name="prometheus"}', values: 600x9 stale}
      - {series: 'muster_tenant_token_refused{job="muster", instance="n2", tenant="a", token="t2"}', values: _x10 1x5 stale}
    alert_rule_test:
      - eval_time: 5m
        alertname: MusterTokenExpires
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, tenant: a, token: t1, name: prometheus}
            exp_annotations: {summary: "token t1 (prometheus) of a is in use and expires in 5m 0s: muster tenant token rotate a t1", runbook_url: "http://n1/docs/runbooks.md#mustertokenexpires"}
      - eval_time: 10m
        alertname: MusterTokenExpires
      - eval_time: 5m
        alertname: MusterTokenRefused
      - eval_time: 10m
        alertname: MusterTokenRefused
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, tenant: a, token: t2}
            exp_annotations: {summary: "a client uses the expired or revoked token t2 of a, and senders drop such samples: muster cluster status", runbook_url: "http://n1/docs/runbooks.md#mustertokenrefused"}
      - eval_time: 25m
        alertname: MusterTokenRefused

  - name: a token that expired while writing pages until it is revoked
    interval: 1m
    input_series:
      - {series: 'up{job="muster", instance="n1"}', values: 1x20}
      - {series: 'muster_tenant_token_refused{job="muster", instance="n1", tenant="a", token="t1"}', values: 1x20}
      - {series: 'muster_tenant_token_refusal_critical{job="muster", instance="n1", tenant="a", token="t1"}', values: 1x9 0x10}
    alert_rule_test:
      - eval_time: 5m
        alertname: MusterTokenRefused
        exp_alerts:
          - exp_labels: {severity: critical, job: muster, tenant: a, token: t1}
            exp_annotations: {summary: "token t1 of a has expired in use, and its sender drops all samples: muster cluster status", runbook_url: "http://n1/docs/runbooks.md#mustertokenrefused"}
      - eval_time: 10m
        alertname: MusterTokenRefused
        exp_alerts:
          - exp_labels: {severity: warning, job: muster, tenant: a, token: t1}
            exp_annotations: {summary: "a client uses the expired or revoked token t1 of a, and senders drop such samples: muster cluster status", runbook_url: "http://n1/docs/runbooks.md#mustertokenrefused"}

  - name: a shortened series_retention warns until it is final
    interval: 1m
    input_series:
      - {series: 'muster_series_retention_shortened_tenants{job="muster", instance="n1"}', values: 0x4 2x10 0x10}
      - {series: 'up{job="muster", instance="n1"}', values: 1x30}
    alert_rule_test:
      - eval_time: 3m
        alertname: MusterSeriesRetentionShortened
      - eval_time: 10m
        alertname: MusterSeriesRetentionShortened
        exp_alerts:
          - exp_labels: {severity: warning, job: muster}
            exp_annotations: {summary: "a shortened or restored series_retention will soon erase samples of 2 tenants for good: muster cluster status", runbook_url: "http://n1/docs/runbooks.md#musterseriesretentionshortened"}
      - eval_time: 20m
        alertname: MusterSeriesRetentionShortened

  - name: tolerated faults are warnings, and a cluster without a leader pages once
    interval: 1m
    input_series:
      - {series: 'muster_cluster_has_leader{job="muster-cut", instance="n1"}', values: 1x20}
      - {series: 'muster_cluster_problems{job="muster-cut", instance="n1", kind="node_down"}', values: 1x20}
      - {series: 'muster_cluster_critical_problems{job="muster-cut", instance="n1", kind="node_down"}', values: 0x20}
      - {series: 'muster_cluster_has_leader{job="muster-cut", instance="n3"}', values: 0x20}
      - {series: 'muster_cluster_problems{job="muster-cut", instance="n3", kind="writes"}', values: 1x20}
      - {series: 'muster_cluster_critical_problems{job="muster-cut", instance="n3", kind="writes"}', values: 0x20}
      - {series: 'muster_rule_notifications_failed_total{job="muster-cut", instance="n3"}', values: 0+1x20}
      - {series: 'muster_rule_notifications_undelivered_tenants{job="muster-cut", instance="n3"}', values: 1x20}
      - {series: 'muster_cluster_has_leader{job="muster-split", instance="n1"}', values: 0x20}
      - {series: 'muster_cluster_has_leader{job="muster-split", instance="n2"}', values: 0x20}
      - {series: 'up{job="muster-dead", instance="n1"}', values: 0x20}
    promql_expr_test:
      - expr: count by (job, alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{job="muster-cut", alertname="MusterDegraded", severity="warning"}', value: 1}
          - {labels: '{job="muster-cut", alertname="MusterNoLeader", severity="warning"}', value: 1}
          - {labels: '{job="muster-split", alertname="MusterNoLeader", severity="critical"}', value: 1}
          - {labels: '{job="muster-dead", alertname="MusterNoLeader", severity="critical"}', value: 1}
          - {labels: '{job="muster-dead", alertname="MusterNodeDown", severity="warning"}', value: 1}

  - name: alerts about retried work last between the retries, and end after a success
    interval: 1m
    input_series:
      - {series: 'muster_snapshot_failures_total{job="muster", instance="n1", place="bucket"}', values: 0 1x10 2x10 3x60}
      - {series: 'muster_tsdb_cut_failures_total{job="muster", instance="n1"}', values: 0+1x23 23x60}
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertstate="firing"}[30m]))
        eval_time: 33m
        exp_samples: [{value: 12}] # two alerts in all six evaluations
      - expr: ALERTS
        eval_time: 50m
