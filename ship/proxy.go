package ship

import (
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
)

// proxyUse remembers which HTTP proxy the last request to the bucket went through. A proxy's
// refusal looks like one of the object store, and its variables are often set for a whole machine.
type proxyUse struct {
	host atomic.Value // a string without user and password; empty: none
}

// watch wraps the transport of a provider. It takes its proxy from the environment.
func (p *proxyUse) watch(next http.RoundTripper) http.RoundTripper { return watchedTransport{next, p} }

type watchedTransport struct {
	next http.RoundTripper
	use  *proxyUse
}

// RoundTrip implements http.RoundTripper.
func (t watchedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	t.use.note(req)
	return t.next.RoundTrip(req)
}

func (p *proxyUse) note(req *http.Request) {
	host := ""
	if proxy, err := http.ProxyFromEnvironment(req); err == nil && proxy != nil {
		host = proxy.Host
	}
	p.host.Store(host)
}

// explain adds the proxy to an error, if one is used. p may be nil.
func (p *proxyUse) explain(err error) error {
	if p == nil || err == nil || errors.As(err, new(proxyError)) {
		return err
	}
	if host, _ := p.host.Load().(string); host != "" {
		return proxyError{host, err}
	}
	return err
}

type proxyError struct {
	host string
	err  error
}

func (e proxyError) Error() string {
	return fmt.Sprintf("through the proxy %s (see HTTP_PROXY, HTTPS_PROXY, NO_PROXY): %v", e.host, e.err)
}

func (e proxyError) Unwrap() error { return e.err }
