package listener

import (
	"io"
	"net/http"
	"time"
)

const (
	// bodyTimeout is how long a request's body may take to arrive. A handler that
	// expects large bodies sets its own deadline.
	bodyTimeout = time.Minute
	// discardTimeout is how long the server keeps reading after a handler has responded without
	// reading the whole body. A client that finishes sending in this time can reuse the connection.
	discardTimeout = 5 * time.Second
)

// limitBodyTime closes the connections of clients that announce a request body and do not send it,
// even if the request was rejected before the body was read.
func limitBodyTime(next http.Handler, body, discard time.Duration) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Body == nil || r.Body == http.NoBody {
			next.ServeHTTP(w, r)
			return
		}
		c := http.NewResponseController(w)
		if c.SetReadDeadline(time.Now().Add(body)) != nil { // tests may have no underlying connection
			next.ServeHTTP(w, r)
			return
		}
		timed := &timedBody{ReadCloser: r.Body, onEnd: func() { _ = c.SetReadDeadline(time.Time{}) }}
		r.Body = timed
		next.ServeHTTP(w, r)
		// Restore the original body: net/http inspects its type to detect that the client is still
		// sending, and then lets the client read the response before it closes the connection.
		r.Body = timed.ReadCloser
		if !timed.ended {
			_ = c.SetReadDeadline(time.Now().Add(discard))
		}
	})
}

// timedBody clears the read deadline at the end of the body, because net/http keeps reading to
// detect a client disconnect.
type timedBody struct {
	io.ReadCloser
	onEnd func()
	ended bool
}

func (b *timedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err == io.EOF && !b.ended {
		b.ended = true
		b.onEnd()
	}
	return n, err
}
