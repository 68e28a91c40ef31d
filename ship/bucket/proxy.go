package bucket

import (
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
)

// proxyUse records which HTTP proxy the last bucket request used. A proxy's error looks like an
// object store error, and proxy environment variables are often set machine-wide.
type proxyUse struct {
	host atomic.Value // proxy host as a string, without credentials; empty if no proxy is used
}

// watch wraps an HTTP transport to record which proxy each request uses. The transport must take
// its proxy from the environment.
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

// explain adds the proxy's address to an error if a proxy is in use. p may be nil.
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
