# Scrapes Prometheus itself and sends the samples to muster.
global: {scrape_interval: 15s}
scrape_configs:
  - job_name: prometheus
    static_configs:
      - targets: [localhost:9090]
remote_write:
  - url: https://10.0.0.1:19291/api/v1/receive
    authorization: {credentials_file: team-a.token}
    tls_config: {ca_file: muster-ca.pem, server_name: muster.internal}
