# Put this in /etc/grafana/provisioning/datasources/ and set MUSTER_TOKEN in Grafana's environment.
apiVersion: 1
datasources:
  - name: team-a
    type: prometheus
    access: proxy
    url: http://10.0.0.1:19291
    jsonData:
      httpMethod: POST
      httpHeaderName1: Authorization
    secureJsonData:
      httpHeaderValue1: Bearer ${MUSTER_TOKEN}
