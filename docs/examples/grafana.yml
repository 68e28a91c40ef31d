# Put this in /etc/grafana/provisioning/datasources/, and set MUSTER_TOKEN in Grafana's environment
# to the output of `muster tenant token create team-a --access read`. Save the output of `muster cert ca`
# as /etc/grafana/muster-ca.pem.
apiVersion: 1
datasources:
  - name: team-a
    type: prometheus
    access: proxy
    url: https://10.0.0.1:19291
    jsonData:
      httpMethod: POST
      prometheusType: Prometheus # with the version, lets Grafana look up labels without listing series
      prometheusVersion: 3.0.0
      tlsAuthWithCACert: true
      serverName: muster.internal
      httpHeaderName1: Authorization
    secureJsonData:
      tlsCACert: $__file{/etc/grafana/muster-ca.pem}
      httpHeaderValue1: Bearer ${MUSTER_TOKEN}
