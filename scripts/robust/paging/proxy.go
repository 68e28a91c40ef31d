package paging

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"sync/atomic"
)

// The modes of a proxy.
const (
	forwarding    int32 = iota
	disconnecting       // closes the connection of each request
	hanging             // never responds
)

// proxy forwards requests to its backends in turn.
type proxy struct {
	server   *httptest.Server
	prepare  func(header http.Header, body []byte) // is called for each request that is forwarded
	backends atomic.Pointer[[]string]
	mode     atomic.Int32
	turn     atomic.Uint64
	dropped  atomic.Int64 // requests that were not forwarded
	limited  atomic.Int64 // responses with status 503
}

func newProxy(prepare func(http.Header, []byte), backends ...string) *proxy {
	p := &proxy{prepare: prepare}
	p.route(backends...)
	p.server = httptest.NewServer(p)
	return p
}

func (p *proxy) route(backends ...string) { p.backends.Store(&backends) }

func (p *proxy) close() {
	p.server.CloseClientConnections()
	p.server.Close()
}

func (p *proxy) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	body, err := io.ReadAll(req.Body)
	if mode := p.mode.Load(); mode != forwarding || err != nil {
		p.dropped.Add(1)
		if mode == hanging {
			<-req.Context().Done()
		}
		panic(http.ErrAbortHandler)
	}
	p.prepare(req.Header, body)
	req.Body = io.NopCloser(bytes.NewReader(body))
	backends := *p.backends.Load()
	forward := httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme = "http"
			r.Out.URL.Host = backends[p.turn.Add(1)%uint64(len(backends))]
		},
		ModifyResponse: func(response *http.Response) error {
			if response.StatusCode == http.StatusServiceUnavailable {
				p.limited.Add(1)
			}
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, err.Error(), http.StatusBadGateway)
		},
	}
	forward.ServeHTTP(w, req)
}
