package tlsconfig

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"math"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// The flags that configure certificates of the operator.
const (
	WebFlag   = "web.config.file"
	StoreFlag = "grpc.tls-cert"
)

// ReadServed describes the certificates that the next handshakes would get. The host is the node's advertised host.
func ReadServed(webFile string, store Store, host string) (all []*clusterpb.ServedCertificate) {
	if webFile != "" {
		all = append(all, describe(WebFlag, webChain(webFile), host))
	}
	if store.Cert != "" {
		var chain [][]byte
		if conf, err := store.files(); err == nil {
			chain = conf.Certificates[0].Certificate
		}
		all = append(all, describe(StoreFlag, chain, host))
	}
	return all
}

// ServedBy returns the certificate that a flag configures, or nil.
func ServedBy(all []*clusterpb.ServedCertificate, flag string) *clusterpb.ServedCertificate {
	for _, c := range all {
		if c.GetFlag() == flag {
			return c
		}
	}
	return nil
}

// webChain returns the certificates of a web configuration, or nil if it is invalid.
func webChain(file string) [][]byte {
	conf, err := ReadWeb(file)
	if err != nil {
		return nil
	}
	pair, err := conf.tls.GetCertificate(&tls.ClientHelloInfo{})
	if err != nil {
		return nil
	}
	return pair.Certificate
}

func describe(flag string, chain [][]byte, host string) *clusterpb.ServedCertificate {
	certs, err := x509.ParseCertificates(slices.Concat(chain...))
	if err != nil || len(certs) == 0 {
		return &clusterpb.ServedCertificate{Flag: flag, Unreadable: true}
	}
	out := &clusterpb.ServedCertificate{Flag: flag, NotAfterMs: math.MaxInt64, OtherHost: otherHost(certs[0], host)}
	for i, c := range certs {
		if i == 0 || !bytes.Equal(c.RawIssuer, c.RawSubject) { // clients use their own copy of a root
			out.NotBeforeMs = max(out.NotBeforeMs, c.NotBefore.UnixMilli())
			out.NotAfterMs = min(out.NotAfterMs, c.NotAfter.UnixMilli())
		}
	}
	return out
}

// otherHost returns a host for which a certificate is valid, unless it is valid for the given host.
func otherHost(leaf *x509.Certificate, host string) string {
	if leaf.VerifyHostname(host) == nil {
		return ""
	}
	for _, name := range leaf.DNSNames {
		if !strings.Contains(name, "*") {
			return name
		}
	}
	if len(leaf.IPAddresses) > 0 {
		return leaf.IPAddresses[0].String()
	}
	return ""
}
