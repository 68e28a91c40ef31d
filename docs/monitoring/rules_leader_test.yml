# promtool test rules rules_leader_test.yml
rule_files: [rules.yml]
evaluation_interval: 1m
tests:
  - name: lost samples page although the cluster elects a leader every five minutes
    interval: 1m
    input_series:
      - {series: 'muster_cluster_has_leader{job="muster", instance="n1"}', values: &led 1x3 0 1x3 0 1x3 0 1x3 0 1x3}
      - {series: 'muster_cluster_problems{job="muster", instance="n1", kind="lost_samples"}', values: *led}
      - {series: 'muster_cluster_critical_problems{job="muster", instance="n1", kind="lost_samples"}', values: *led}
    promql_expr_test: &pages
      - expr: group(ALERTS{alertstate="firing", severity="critical"})
        eval_time: 23m
        exp_samples: [{labels: '{}', value: 1}]

  - name: one election does not resolve a page
    interval: 1m
    input_series:
      - {series: 'muster_cluster_has_leader{job="muster", instance="n1"}', values: &once 1x19 0 1x3}
      - {series: 'muster_cluster_problems{job="muster", instance="n1", kind="bucket"}', values: 1x24}
      - {series: 'muster_cluster_critical_problems{job="muster", instance="n1", kind="bucket"}', values: *once}
    promql_expr_test: *pages

  - name: a cluster without a leader pages although a wiped node leads a second cluster
    interval: 1m
    input_series:
      - {series: 'muster_cluster_has_leader{job="muster", instance="n1"}', values: 1x24}
      - {series: 'muster_cluster_members{job="muster", instance="n1"}', values: 1x24}
      - {series: 'muster_cluster_has_leader{job="muster", instance="n2"}', values: 0x24}
      - {series: 'muster_cluster_members{job="muster", instance="n2"}', values: 3x24}
      - {series: 'up{job="muster", instance="n3"}', values: 0x24}
    promql_expr_test: *pages

  - name: followers page if Raft names a leader that responds to nobody
    interval: 1m
    input_series:
      - {series: 'up{job="muster", instance="n1"}', values: 0x24}
      - {series: 'muster_cluster_has_leader{job="muster", instance="n2"}', values: 1x24}
      - {series: 'muster_cluster_problems{job="muster", instance="n2", kind="leader"}', values: 1x24}
      - {series: 'muster_cluster_critical_problems{job="muster", instance="n2", kind="leader"}', values: 0x24}
      - {series: 'muster_cluster_has_leader{job="muster", instance="n3"}', values: 1x24}
      - {series: 'muster_cluster_problems{job="muster", instance="n3", kind="leader"}', values: 1x24}
      - {series: 'muster_cluster_critical_problems{job="muster", instance="n3", kind="leader"}', values: 0x24}
    promql_expr_test: *pages
