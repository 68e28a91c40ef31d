package listener

import (
	"net/http"
	"time"
)

// NewHTTPServer returns a server with timeouts for headers, bodies and idle connections. It writes
// failed TLS handshakes and panics to the given RefusalLog.
func NewHTTPServer(h http.Handler, refusals *RefusalLog) *http.Server {
	return &http.Server{
		ErrorLog:          refusals.serverLog(),
		Handler:           limitBodyTime(h, bodyTimeout, discardTimeout),
		ConnContext:       markTLS,
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       5 * time.Minute,
	}
}
