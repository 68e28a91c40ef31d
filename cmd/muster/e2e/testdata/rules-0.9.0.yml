# The rules of release 0.9.0 that fire MusterWritesFail. Operators keep their copy after an upgrade.
groups:
  - name: muster-0.9.0
    rules:
      - record: job:muster_ingest_writes_failed:ratio_rate5m
        expr: |
          sum by (job) (
            rate(http_requests_total{job=~"muster.*", handler="receive", code=~"5.."}[5m])
              or -rate(muster_ingest_requests_throttled_total{job=~"muster.*"}[5m])
          ) / sum by (job) (rate(http_requests_total{job=~"muster.*", handler="receive"}[5m]))
      - alert: MusterWritesFail
        expr: job:muster_ingest_writes_failed:ratio_rate5m > 0.01
        for: 10m
        labels: {severity: critical}
