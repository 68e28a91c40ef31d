package console

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"time"
)

// Node is the node to which a local console proxies API requests.
type Node struct {
	// Manual serves the paths that belong to neither the console nor the API. It may be nil.
	Manual    http.Handler
	URL       *url.URL
	Transport http.RoundTripper
	Token     string // operator token; "" on the node's socket, which needs none
	// Unreachable returns the JSON response body for a request that failed to reach the node.
	Unreachable func(error) any
}

// Local serves the console on loopback for a single user.
//
// Other local users and other websites can connect to its port. Without the secret from the URL
// that only the owner sees, they can fetch only the static files.
type Local struct {
	listener net.Listener
	address  string // listen address as host:port
	token    string // session token that the page sends with each API request
	files    http.Handler
	node     http.Handler

	mu   sync.Mutex
	once string // one-time secret for the next browser
	show func(address string)
}

// NewLocal returns a console for a loopback listener and passes its URL to the show callback. Each
// URL works once; after it is used, the callback is called with a new URL.
func NewLocal(l net.Listener, node Node, show func(address string)) *Local {
	if node.Manual == nil {
		node.Manual = http.NotFoundHandler()
	}
	s := &Local{
		listener: l, address: l.Addr().String(), token: rand.Text(), once: rand.Text(), show: show,
		files: handler(localPage, node.Manual),
		node: &httputil.ReverseProxy{
			Rewrite:   func(r *httputil.ProxyRequest) { node.rewrite(r) },
			Transport: node.Transport,
			ErrorLog:  log.New(io.Discard, "", 0), // the page displays proxy errors, so they are not logged
			ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
				writeJSON(w, http.StatusBadGateway, node.Unreachable(err))
			},
		},
	}
	show(s.url())
	return s
}

// Run serves until ctx is canceled. The show callback is not called after Run returns.
func (s *Local) Run(ctx context.Context) error {
	srv := &http.Server{Handler: s, ReadHeaderTimeout: 10 * time.Second, ErrorLog: log.New(io.Discard, "", 0)}
	defer context.AfterFunc(ctx, func() { _ = srv.Close() })()
	err := srv.Serve(s.listener)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.show = func(string) {} // disable the URL callback, because a request may still be in progress
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// rewrite directs a request to the node and replaces the browser's credentials and origin headers
// with the configured token.
func (n Node) rewrite(r *httputil.ProxyRequest) {
	r.SetURL(n.URL)
	for _, name := range []string{"Authorization", "Cookie", "Origin", "Referer", "Sec-Fetch-Site"} {
		r.Out.Header.Del(name)
	}
	if n.Token != "" {
		r.Out.Header.Set("Authorization", "Bearer "+n.Token)
	}
}

// problem is an error body in the admin API's format.
type problem struct {
	Error string `json:"error"`
	Next  string `json:"next"`
}

func writeJSON(w http.ResponseWriter, code int, body any) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(body) // a write error only means that the browser has disconnected
}

func (s *Local) url() string { return "http://" + s.address + "/#once=" + s.once }

func (s *Local) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	const next = "open the latest URL printed by `muster console`"
	origin := r.Header.Get("Origin")
	switch {
	case r.Host != s.address:
		// Checking the Host header prevents DNS rebinding attacks.
		writeJSON(w, http.StatusForbidden, problem{"this console is served at http://" + s.address + " only", next})
	case origin != "" && origin != "http://"+s.address:
		writeJSON(w, http.StatusForbidden, problem{"this console does not accept cross-origin requests", next})
	case r.URL.Path == "/console/session" && r.Method == http.MethodPost:
		s.createSession(w, r)
	case !strings.HasPrefix(r.URL.Path, "/api/"):
		s.files.ServeHTTP(w, r)
	case !secretsEqual(r.Header.Get("Authorization"), "Bearer "+s.token):
		writeJSON(w, http.StatusUnauthorized, problem{"this browser has no session with the running `muster console`", next})
	default:
		s.node.ServeHTTP(w, r)
	}
}

// createSession exchanges a URL's one-time secret for the session token.
func (s *Local) createSession(w http.ResponseWriter, r *http.Request) {
	var body struct{ Once string }
	_ = json.NewDecoder(http.MaxBytesReader(w, r.Body, 1<<10)).Decode(&body) // an invalid body is rejected below as a wrong secret
	s.mu.Lock()
	defer s.mu.Unlock()
	if !secretsEqual(body.Once, s.once) {
		writeJSON(w, http.StatusUnauthorized, problem{"this single-use URL has already been used", "open the latest URL printed by `muster console`"})
		return
	}
	s.once = rand.Text()
	s.show(s.url())
	writeJSON(w, http.StatusOK, map[string]string{"token": s.token})
}

func secretsEqual(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }
