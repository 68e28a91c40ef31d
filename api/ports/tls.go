package ports

import (
	"crypto/tls"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/muster-metrics/muster/api/listener"
	"github.com/muster-metrics/muster/api/tlsconfig"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// wrapTLS makes the HTTP ports accept both plain HTTP and TLS with the node's certificate. If --web.config.file is set,
// they serve its certificate, and the write and OTLP ports require TLS.
func (p *Ports) wrapTLS() (err error) {
	cluster := tlsconfig.Cluster(p.peer.Credentials)
	if p.cfg.WebConfig == "" {
		p.acceptTLS("http", cluster)
		p.acceptTLS("write", cluster)
		if p.otlp != nil {
			forGRPC := cluster.Clone()
			forGRPC.NextProtos = []string{"h2"}
			p.acceptTLS("otlp", forGRPC)
		}
		return nil
	}
	if p.web, err = tlsconfig.OpenWeb(p.cfg.WebConfig, p.log); err != nil {
		return err
	}
	p.acceptTLS("http", p.web.OperatorTLS(cluster))
	p.operator.Handler = p.web.Wrap(p.operator.Handler)
	p.acceptTLS("write", p.web.WriteTLS())
	p.write.Handler = p.refusals["write"].RequireTLS(p.web.Wrap(p.write.Handler))
	if p.otlp != nil { // gRPC clients would not understand the headers and the 429 responses of Wrap
		p.acceptTLS("otlp", p.web.OTLPTLS())
		p.otlp.Handler = p.refusals["otlp"].RequireTLS(p.otlp.Handler)
	}
	for _, s := range p.httpServers() {
		s.TLSConfig = p.web.WriteTLS() // net/http needs a TLSConfig on the server to enable HTTP/2
	}
	return nil
}

func (p *Ports) acceptTLS(name string, conf *tls.Config) {
	p.listeners[name] = listener.NewDual(p.listeners[name].(*listener.Limited), conf)
}

// observeTLS creates the ports' refusal logs and the metrics of TLS.
func (p *Ports) observeTLS() {
	failures := promauto.With(p.cfg.Reg).NewCounterVec(prometheus.CounterOpts{
		Name: "muster_door_tls_failures_total",
		Help: "Total number of failed TLS handshakes, and of plain requests to a port that requires TLS.",
	}, []string{"door"})
	p.refusals = map[string]*listener.RefusalLog{}
	for name, port := range doorNames {
		p.refusals[name] = listener.NewRefusalLog(p.log, port)
		if name == "http" { // browsers routinely reject the cluster CA
			continue
		}
		count := failures.WithLabelValues(port)
		p.refusals[name].OnTLSFailure = func(kind listener.TLSFailure) {
			count.Inc()
			p.services.TLSFailed("on the " + port + " port, " + string(kind))
		}
	}
	for _, flag := range []string{tlsconfig.WebFlag, tlsconfig.StoreFlag} {
		promauto.With(p.cfg.Reg).NewGaugeFunc(prometheus.GaugeOpts{
			Name:        "muster_served_certificate_expires_timestamp_seconds",
			Help:        "Expiry of the certificate chain that a flag configures, or 0 if there is none or it cannot be read.",
			ConstLabels: prometheus.Labels{"flag": flag},
		}, func() float64 { return float64(tlsconfig.ServedBy(p.Certificates(), flag).GetNotAfterMs()) / 1000 })
	}
}

// certificatesMaxAge is how long the description of the certificate files is cached.
const certificatesMaxAge = 5 * time.Second

type servedCertificates struct {
	// reading does not block while a disk hangs. It guards the other fields.
	reading durable.Reading[[]*clusterpb.ServedCertificate]
	last    []*clusterpb.ServedCertificate
	read    time.Time
}

// Certificates describes the certificates that the ports serve from the operator's files.
func (p *Ports) Certificates() []*clusterpb.ServedCertificate {
	if p.cfg.WebConfig == "" && p.cfg.StoreTLS.Cert == "" {
		return nil
	}
	c := &p.certificates
	return c.reading.Get(func() []*clusterpb.ServedCertificate {
		if time.Since(c.read) >= certificatesMaxAge {
			c.last = tlsconfig.ReadServed(p.cfg.WebConfig, p.cfg.StoreTLS, p.cfg.Advertise)
			c.read = time.Now()
		}
		return c.last
	})
}
