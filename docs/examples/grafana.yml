# Put this in /etc/grafana/provisioning/datasources/, and set MUSTER_TOKEN in Grafana's environment
# to the output of `muster tenant token create team-a --access read`.
apiVersion: 1
datasources:
  - name: team-a
    type: prometheus
    access: proxy
    url: http://10.0.0.1:19291
    jsonData:
      httpMethod: POST
      prometheusType: Prometheus # with the version, lets Grafana look up labels without listing series
      prometheusVersion: 3.0.0
      httpHeaderName1: Authorization
    secureJsonData:
      httpHeaderValue1: Bearer ${MUSTER_TOKEN}
