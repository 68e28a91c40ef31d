# Alerts and recording rules for muster. Each runbook_url opens the manual on a running node.
# Scrape each cluster as a separate job whose name starts with "muster".
groups:
  - name: muster-records
    rules:
      - record: instance:muster_ingest_memory_used:ratio
        expr: muster_ingest_memory_held_bytes / (muster_ingest_memory_budget_bytes > 0)
      - record: job:muster_ingest_writes_failed:ratio_rate5m
        expr: |
          sum by (job) (
            rate(http_requests_total{job=~"muster.*", handler="receive", code=~"5.."}[5m])
              or -rate(muster_ingest_requests_throttled_total{job=~"muster.*"}[5m])
          ) / sum by (job) (rate(http_requests_total{job=~"muster.*", handler="receive"}[5m]))
      - record: job_tenant:muster_ingest_samples_acknowledged:rate5m
        expr: sum by (job, tenant) (rate(muster_ingest_samples_acknowledged_total[5m]))
      - record: job_tenant:muster_ingest_samples_refused:rate5m
        expr: sum by (job, tenant) (rate(muster_ingest_samples_refused_total[5m]))

  - name: muster-cluster
    rules:
      # 0 also if the node cannot work with its leader, or has created a second cluster.
      - record: instance:muster_cluster_led:bool
        expr: |
          0 * max without (kind) (muster_cluster_problems{kind="leader"} > 0)
            or 0 * (muster_cluster_members == 1 and on (job) muster_cluster_members > 1)
            or muster_cluster_has_leader
      - alert: MusterUnhealthy
        # The last operand bridges an election.
        expr: |
          max by (job, kind) (
            muster_cluster_critical_problems unless on (job, instance) muster_cluster_has_leader == 0
              or (max_over_time(muster_cluster_critical_problems[2m]) and on (job, instance) instance:muster_cluster_led:bool == 0)
          ) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} is unhealthy ({{ $labels.kind }}): muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterunhealthy
      - alert: MusterDegraded
        expr: |
          max by (job, kind) (
            muster_cluster_problems{kind=~"node_down|replicas"} - muster_cluster_critical_problems
              unless muster_cluster_problems{kind="node_down"} <= on (job) group_left count by (job) (up{job=~"muster.*"} == 0)
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has lost redundancy ({{ $labels.kind }}): muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterdegraded
      - alert: MusterNodeDown
        expr: up{job=~"muster.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is down: check its log and start it"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musternodedown
      - alert: MusterNoLeader
        expr: max by (job) (instance:muster_cluster_led:bool or up{job=~"muster.*"} == 0) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no Raft leader: start the voters that are down, and check the network between members"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musternoleader
      - alert: MusterNoLeader
        expr: instance:muster_cluster_led:bool == 0 and on (job) instance:muster_cluster_led:bool == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no Raft leader, unlike other nodes: check its network, and that it is a member"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musternoleader
      - alert: MusterNodeImpaired
        expr: max by (job, cause) (muster_cluster_impaired unless on (job, instance) muster_cluster_has_leader == 0) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a node runs, but counts as failed because of its {{ $labels.cause }}: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musternodeimpaired
      - alert: MusterNoFailureTolerance
        expr: |
          max by (job) (muster_cluster_failure_tolerance) == 0
            and max by (job) (muster_cluster_members) > 2
            and max by (job) (thanos_receive_replication_factor) > 2
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: one more node failure can stop writes or configuration changes, or make queries incomplete: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musternofailuretolerance
      - alert: MusterControlStateDiffers
        expr: muster_cluster_diverged_members > 0 or muster_cluster_halted > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports a diverged or halted control state: muster cluster verify"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustercontrolstatediffers

  - name: muster-writes
    rules:
      - alert: MusterWritesFail
        expr: job:muster_ingest_writes_failed:ratio_rate5m > 0.01
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of writes fail with 5xx: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterwritesfail
      - alert: MusterTenantThrottled
        expr: max by (job, tenant) (max_over_time(muster_ingest_tenant_throttled[2m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.tenant }} fills the memory and its writes get 503: muster cluster status names the metric and label that grew"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustertenantthrottled
      - alert: MusterTenantThrottled
        expr: max by (job, tenant) (max_over_time(muster_ingest_tenant_throttled[2m])) > 0
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.tenant }} has been throttled for an hour, and its senders will soon drop samples: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustertenantthrottled
      - alert: MusterTenantStopped
        expr: max by (job, tenant) (muster_tenant_stopped) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.tenant }} has stopped writing: check its senders and the load balancer"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustertenantstopped
      - alert: MusterSamplesRefused
        expr: |
          job_tenant:muster_ingest_samples_refused:rate5m
            / (job_tenant:muster_ingest_samples_refused:rate5m + job_tenant:muster_ingest_samples_acknowledged:rate5m) > 0.01
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.tenant }}: {{ $value | humanizePercentage }} of samples are permanently refused: see the node logs for examples"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustersamplesrefused
      - alert: MusterWritesRefused
        expr: sum by (job, tenant, code) (rate(http_requests_total{job=~"muster.*", handler="receive", code=~"401|403|404|413|415"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: writes of tenant '{{ $labels.tenant }}' are refused with {{ $labels.code }}, and senders may drop them: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterwritesrefused
      - alert: MusterWritesRefused
        expr: sum by (job, tenant, limit) (rate(muster_ingest_requests_limited_total[5m])) > 0
        for: 15m
        labels: {severity: warning, cause: rate_limit}
        annotations:
          summary: "{{ $labels.job }}: tenant {{ $labels.tenant }} exceeds {{ $labels.limit }}, and its senders fall behind: muster tenant usage {{ $labels.tenant }}"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterwritesrefused
      - alert: MusterWritesRefused
        expr: sum by (job) (rate(muster_ingest_requests_untrusted_total[5m])) > 0
        for: 15m
        labels: {severity: warning, cause: untrusted}
        annotations:
          summary: "{{ $labels.job }}: writes from an address outside trusted_networks are refused: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterwritesrefused
      - alert: MusterTokenExpires
        expr: max by (job, tenant, token, name) (muster_tenant_token_expires_timestamp_seconds) - time() > 0
        labels: {severity: warning}
        annotations:
          summary: "token {{ $labels.token }}{{ with $labels.name }} ({{ . }}){{ end }} of {{ $labels.tenant }} is in use and expires in {{ $value | humanizeDuration }}: muster tenant token rotate {{ $labels.tenant }} {{ $labels.token }}"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustertokenexpires
      - alert: MusterTokenRefused
        expr: max by (job, tenant, token, name) (last_over_time(muster_tenant_token_refusal_critical[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "token {{ $labels.token }}{{ with $labels.name }} ({{ . }}){{ end }} of {{ $labels.tenant }} has expired in use, and its sender drops all samples: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustertokenrefused
      - alert: MusterTokenRefused
        expr: |
          max by (job, tenant, token, name) (max_over_time(muster_tenant_token_refused[5m])) > 0
            unless on (job, tenant, token) last_over_time(muster_tenant_token_refusal_critical[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "a client uses the expired or revoked token {{ $labels.token }}{{ with $labels.name }} ({{ . }}){{ end }} of {{ $labels.tenant }}, and senders drop such samples: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustertokenrefused
      - alert: MusterSeriesRetentionShortened
        expr: max by (job) (muster_series_retention_shortened_tenants) > 0
        labels: {severity: warning}
        annotations:
          summary: "a shortened or restored series_retention will soon erase samples of {{ $value }} tenants for good: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterseriesretentionshortened
      - alert: MusterTenantNearLimit
        expr: max by (job, tenant, limit) (muster_tenant_limit_used_ratio) > 0.8
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.tenant }} uses {{ $value | humanizePercentage }} of its limit {{ $labels.limit }}: muster tenant show {{ $labels.tenant }}"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustertenantnearlimit
      - alert: MusterQueriesIncomplete
        expr: sum by (job) (increase(muster_query_incomplete_total[10m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: query results are incomplete: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterqueriesincomplete

  - name: muster-nodes
    rules:
      - alert: MusterMemoryNearBudget
        expr: instance:muster_ingest_memory_used:ratio > 0.7
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory budget and refuses writes at 75%: limit series or add a node"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustermemorynearbudget
      - alert: MusterDiskNearlyFull
        expr: muster_cluster_disk_free_bytes < 2 * 1024 * 1024 * 1024
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of free disk space and refuses samples below 256 MiB: free disk space"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterdisknearlyfull
      - alert: MusterClockOff
        expr: abs(muster_cluster_clock_offset_seconds) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the clock is {{ $value | humanizeDuration }} off, and the node refuses writes at 30s: correct the clock"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterclockoff
      - alert: MusterCertificateExpires
        expr: (muster_cluster_certificate_expires_timestamp_seconds > 0) - time() < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the node's certificate expires in {{ $value | humanizeDuration }}: muster cert renew"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustercertificateexpires
      - alert: MusterServedCertificateExpires
        expr: (muster_served_certificate_expires_timestamp_seconds > 0) - time() < 7 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the certificate of --{{ $labels.flag }} expires in {{ $value | humanizeDuration }}: replace its files"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterservedcertificateexpires
      - alert: MusterTLSFails
        expr: sum by (job, door) (increase(muster_door_tls_failures_total[5m])) > 4
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: clients of the {{ $labels.door }} port fail because of TLS: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustertlsfails
      - alert: MusterCAExpires
        expr: min by (job) (muster_cluster_ca_expires_timestamp_seconds > 0) - time() < 90 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the cluster's CA expires in {{ $value | humanizeDuration }}: muster cert rotate-ca"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustercaexpires
      - alert: MusterCAExpires
        expr: min by (job) (muster_cluster_ca_expires_timestamp_seconds > 0) - time() < 3 * 86400
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the cluster's CA expires in {{ $value | humanizeDuration }}, and then no node reaches another: muster cert rotate-ca"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#mustercaexpires
      - alert: MusterNodeLacksSamples
        expr: muster_repair_lacking_minutes > 0 and increase(muster_repair_samples_total[30m]) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is missing {{ $value }} minutes of samples and cannot fetch them from other replicas: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musternodelackssamples
      - alert: MusterBackfillStuck
        expr: muster_backfill_progress_ratio < 1 and delta(muster_backfill_progress_ratio[30m]) <= 0 and increase(muster_repair_samples_total[30m]) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "the copying of older samples to {{ $labels.instance }} is not making progress: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterbackfillstuck

  - name: muster-blocks
    rules:
      - alert: MusterBlocksNotInBucket
        expr: time() - (muster_ship_oldest_pending_timestamp_seconds > 0) > 6 * 3600
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a block that ended {{ $value | humanizeDuration }} ago and is not in the bucket: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterblocksnotinbucket
      - alert: MusterBucketRetentionFails
        expr: increase(muster_bucket_retention_failures_total[1h]) > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot mark expired blocks in the bucket: check its log"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterbucketretentionfails
      - alert: MusterBucketBlocksUnreadable
        expr: muster_bucket_unserved_blocks{age="old"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot read {{ $value }} of the bucket's blocks: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterbucketblocksunreadable
      - alert: MusterBucketCompactionBehind
        expr: muster_bucket_compaction_lag_seconds > 86400
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanizeDuration }} behind with compacting the bucket: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterbucketcompactionbehind
      - alert: MusterBucketTasksBlocked
        expr: muster_bucket_blocked_tasks > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot compact, erase or delete blocks ({{ $labels.reason }}): muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterbuckettasksblocked
      - alert: MusterBucketBlocksLost
        expr: muster_bucket_lost_blocks > 0
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} blocks in the bucket are missing, damaged or wrongly marked: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterbucketblockslost
      - alert: MusterBucketReadOnly
        expr: muster_bucket_read_only > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not upload, because of a copy of the cluster or the bucket: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterbucketreadonly
      - alert: MusterBlockNotWritten
        expr: increase(muster_tsdb_cut_failures_total[20m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not write a block and refuses late samples until it succeeds: check its log and disk"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterblocknotwritten
      - alert: MusterBlockDamaged
        expr: muster_tsdb_damaged_blocks > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged blocks, which it does not read: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterblockdamaged
      - alert: MusterBackupFails
        expr: increase(muster_snapshot_failures_total[20m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not back up the control state to {{ $labels.place }}: muster snapshot save FILE"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterbackupfails

  - name: muster-rules
    rules:
      - alert: MusterRuleGroupsFail
        expr: sum by (job) (muster_rule_groups_failing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} rule groups have a failing rule: muster rules list"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterrulegroupsfail
      - alert: MusterRuleGroupsLate
        expr: sum by (job) (muster_rule_groups_late) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} rule groups are late or skip evaluations: muster rules list"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musterrulegroupslate
      - alert: MusterNotificationsFail
        expr: increase(muster_rule_notifications_failed_total[10m]) > 0 unless on (job, instance) max_over_time(muster_cluster_has_leader[2m]) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot deliver alerts to an Alertmanager: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musternotificationsfail
      - alert: MusterNotificationsFail
        expr: |
          increase(muster_rule_notifications_failed_total[10m]) > 0
            and on (job, instance) max_over_time(muster_rule_notifications_undelivered_tenants[5m]) > 0
            unless on (job, instance) max_over_time(muster_cluster_has_leader[2m]) == 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "alerts from {{ $labels.instance }} reach none of the default Alertmanagers: muster cluster status"
          runbook_url: http://{{ range query "topk(1, up{job=~'muster.*'})" }}{{ .Labels.instance }}{{ end }}/docs/runbooks.md#musternotificationsfail
