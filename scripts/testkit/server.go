package testkit

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/muster-metrics/muster/cluster/network"
)

// Host returns the address of host i in the test's in-memory network. In a test that runs on the
// real clock, all hosts are 127.0.0.1.
func Host(t testing.TB, i int) string {
	if w := WorldOf(t); w != nil {
		return w.Host(i)
	}
	return "127.0.0.1"
}

// Listen listens on a free TCP port of host 1 until the test ends. Clients must connect with
// network.Dial.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	l, err := network.Listen(t.Context(), "tcp", Host(t, 1)+":0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	return l
}

// NewServer is httptest.NewServer on a port from Listen. The server is closed when the test ends.
func NewServer(t testing.TB, h http.Handler) *httptest.Server {
	t.Helper()
	return startServer(t, h, (*httptest.Server).Start)
}

// NewTLSServer is NewServer with TLS. The server's Client trusts its certificate.
func NewTLSServer(t testing.TB, h http.Handler) *httptest.Server {
	t.Helper()
	s := startServer(t, h, (*httptest.Server).StartTLS)
	s.Client().Transport.(*http.Transport).TLSClientConfig.ServerName = "example.com" // httptest's certificate is valid for this name.
	return s
}

func startServer(t testing.TB, h http.Handler, start func(*httptest.Server)) *httptest.Server {
	t.Helper()
	s := &httptest.Server{Listener: Listen(t), Config: &http.Server{Handler: h, ReadHeaderTimeout: Patience}}
	start(s)
	s.Client().Transport.(*http.Transport).DialContext = network.Dial
	t.Cleanup(s.Close)
	return s
}
