package listener

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// scriptedListener returns the given results from Accept and then blocks until it is closed.
type scriptedListener struct {
	outcomes chan any
}

func newScripted(outcomes ...any) *scriptedListener {
	s := &scriptedListener{make(chan any, len(outcomes))}
	for _, o := range outcomes {
		s.outcomes <- o
	}
	return s
}

func (s *scriptedListener) Accept() (net.Conn, error) {
	switch o := (<-s.outcomes).(type) {
	case error:
		return nil, o
	case net.Conn:
		return o, nil
	default:
		return nil, net.ErrClosed
	}
}

func (s *scriptedListener) Close() error   { close(s.outcomes); return nil }
func (s *scriptedListener) Addr() net.Addr { return &net.TCPAddr{} }

func limited(l net.Listener, most int64) *Limited {
	return NewLimited(l, most, slog.New(slog.DiscardHandler))
}

func TestTheOperatorDoorRecoversFromLackOfDescriptors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, client := net.Pipe()
		defer client.Close()
		noFiles := &net.OpError{Op: "accept", Err: syscall.EMFILE}
		e := NewDual(limited(newScripted(noFiles, noFiles, errors.New("another error"), server), 10), nil)
		defer e.Close()
		go func() { _, _ = client.Write([]byte("G")) }()
		c, err := e.Accept()
		require.NoError(t, err)
		require.NoError(t, c.Close())
	})
}

func TestADoorServesABoundedNumberOfClients(t *testing.T) {
	raw, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	l := limited(raw, 1)
	defer l.Close()
	accepted := make(chan net.Conn)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				close(accepted)
				return
			}
			accepted <- c
		}
	}()
	dial := func() net.Conn {
		c, err := net.Dial("tcp", raw.Addr().String())
		require.NoError(t, err)
		t.Cleanup(func() { _ = c.Close() })
		return c
	}
	dial()
	first := <-accepted
	_, err = dial().Read(make([]byte, 1)) // the listener closes the connection over the limit
	require.Error(t, err)
	require.EqualValues(t, 1, l.refused.Load())
	require.NoError(t, first.Close())
	_ = first.Close() // a second Close must not decrement the count again
	require.EqualValues(t, 0, l.open.Load())
	dial()
	require.NoError(t, (<-accepted).Close())
}

func TestAConnectionClosesIfTheClientDoesNotRead(t *testing.T) {
	raw, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	l := limited(raw, 10)
	l.writeTimeout = 100 * time.Millisecond
	ended := make(chan error, 1)
	s := &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		for {
			if _, err := w.Write(make([]byte, 1<<20)); err != nil {
				ended <- err
				return
			}
		}
	})}
	go func() { _ = s.Serve(l) }()
	defer s.Close()
	c, err := net.Dial("tcp", raw.Addr().String())
	require.NoError(t, err)
	defer c.Close()
	_, err = io.WriteString(c, "GET / HTTP/1.1\r\nHost: n1\r\n\r\n")
	require.NoError(t, err)
	select {
	case err := <-ended:
		require.Error(t, err)
	case <-time.After(time.Minute):
		t.Fatal("the answer waits for a client that does not read")
	}
}

// serveBodies starts an HTTP server with the given timeout for request bodies.
func serveBodies(t *testing.T, l net.Listener, timeout time.Duration, h http.HandlerFunc) {
	t.Helper()
	s := &http.Server{ReadHeaderTimeout: time.Minute, Handler: limitBodyTime(h, timeout, timeout/2)}
	go func() { _ = s.Serve(l) }()
	t.Cleanup(func() { _ = s.Close() })
}

func TestAConnectionClosesIfTheBodyDoesNotArrive(t *testing.T) {
	testkit.Long(t)
	for name, h := range map[string]http.HandlerFunc{
		"of a refused request": func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "unknown", http.StatusUnauthorized) },
		"that is read":         func(_ http.ResponseWriter, r *http.Request) { _, _ = io.ReadAll(r.Body) },
	} {
		t.Run(name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(t, err)
			serveBodies(t, l, 200*time.Millisecond, h)
			c, err := net.Dial("tcp", l.Addr().String())
			require.NoError(t, err)
			defer c.Close()
			require.NoError(t, c.SetReadDeadline(time.Now().Add(time.Minute)))
			_, err = io.WriteString(c, "POST / HTTP/1.1\r\nHost: n1\r\nContent-Length: 1000\r\n\r\nno more")
			require.NoError(t, err)
			answer, err := io.ReadAll(c)
			require.NoError(t, err, "the server holds the connection")
			require.True(t, strings.HasPrefix(string(answer), "HTTP/1.1 "), "answer %q", answer)
		})
	}
}

// A sender must receive the reason for a refusal and the retry delay, even while it is still
// sending the request body.
func TestAnAnswerThatClosesTheConnectionArrives(t *testing.T) {
	raw, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	serveBodies(t, limited(raw, 10), time.Minute, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Connection", "close")
		http.Error(w, "is draining", http.StatusServiceUnavailable)
	})
	for range 10 {
		resp, err := http.Post("http://"+raw.Addr().String(), "application/x-protobuf", bytes.NewReader(make([]byte, 20<<20)))
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		require.Equal(t, http.StatusServiceUnavailable, resp.StatusCode)
	}
}

func TestAHandlerMayTakeLongerThanTheBody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, client := net.Pipe()
		defer client.Close()
		serveBodies(t, newScripted(server), 200*time.Millisecond, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.ReadAll(r.Body)
			select {
			case <-r.Context().Done():
				http.Error(w, "taken for a client that left", http.StatusInternalServerError)
			case <-time.After(500 * time.Millisecond): // longer than the body timeout
			}
		})
		_, err := io.WriteString(client, "POST / HTTP/1.1\r\nHost: n1\r\nContent-Length: 5\r\n\r\nwhole")
		require.NoError(t, err)
		resp, err := http.ReadResponse(bufio.NewReader(client), nil)
		require.NoError(t, err)
		defer resp.Body.Close()
		require.Equal(t, http.StatusOK, resp.StatusCode)
	})
}
