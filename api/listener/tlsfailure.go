package listener

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"strings"
)

// TLSFailure describes a kind of mistake in the use of TLS. It contains no text from a client.
type TLSFailure string

const (
	plainRequest   TLSFailure = "clients send plain HTTP, but TLS is required: use https:// in senders and load balancers"
	serverRejected TLSFailure = "clients reject the node's TLS certificate: check its names, its expiry and their CA file"
	clientRejected TLSFailure = "TLS client certificates are missing or not accepted"
	otherFailure   TLSFailure = "TLS handshakes fail"
)

// handshakeFailure classifies the error of a handshake, which net/http reports only as text.
func handshakeFailure(reason string) TLSFailure {
	aboutCertificate := strings.Contains(reason, "certificate")
	switch {
	case strings.HasPrefix(reason, "--web.config.file") || strings.HasPrefix(reason, "store port"):
		return otherFailure // the node cannot load its files
	case aboutCertificate && strings.Contains(reason, "remote error"):
		return serverRejected
	case strings.Contains(reason, "bad record MAC"): // OpenSSL does not encrypt its alert
		return serverRejected
	case aboutCertificate:
		return clientRejected
	}
	return otherFailure
}

func (l *RefusalLog) countFailure(kind TLSFailure) {
	if l.OnTLSFailure != nil {
		l.OnTLSFailure(kind)
	}
}

// RequireTLS refuses requests without TLS with 503, which senders retry. A TLS listener would respond with 400, after
// which they drop their samples.
func (l *RefusalLog) RequireTLS(next http.Handler) http.Handler {
	refuse := limitBodyTime(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		l.Refused(r.RemoteAddr, "a request", "plain HTTP on a port that requires TLS")
		l.countFailure(plainRequest)
		w.Header().Set("Connection", "close")
		w.Header().Set("Retry-After", "1")
		http.Error(w, "this port requires TLS: use https:// instead of http://", http.StatusServiceUnavailable)
	}), bodyTimeout, discardTimeout)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if IsTLS(r) {
			next.ServeHTTP(w, r)
		} else {
			refuse.ServeHTTP(w, r)
		}
	})
}

type tlsKey struct{}

// markTLS is the ConnContext of a server. Request.TLS is nil if an HTTP/2 client sends the scheme http over TLS, as
// some proxies do.
func markTLS(ctx context.Context, c net.Conn) context.Context {
	if _, ok := c.(*tls.Conn); ok {
		return context.WithValue(ctx, tlsKey{}, true)
	}
	return ctx
}

// IsTLS reports whether a request has arrived over TLS.
func IsTLS(r *http.Request) bool { return r.TLS != nil || r.Context().Value(tlsKey{}) != nil }
