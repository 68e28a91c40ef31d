package server

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"
)

const (
	// maxConnections bounds the clients of one door.
	maxConnections = 16_384
	// acceptRetryDelay follows a failed accept: without a free file descriptor the next
	// one fails, too.
	acceptRetryDelay = 50 * time.Millisecond
	// writeTimeout bounds one write to a client. The kernel buffers answers, so it ends
	// only connections of clients that do not read.
	writeTimeout = time.Minute
	// warnInterval is the least time between two warnings of a listener.
	warnInterval = 10 * time.Second
)

// connectionLimit is how many clients one door may serve at once: at most a quarter of
// the files that this process may open, because blocks and logs need descriptors, too.
func connectionLimit() int64 {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return maxConnections
	}
	return max(int64(min(files.Cur/4, maxConnections)), 1)
}

// limitedListener bounds the connections of a door, and the time of each write to them.
// Accept returns an error only after Close: errors of the system, such as too few file
// descriptors, are logged, and it tries again.
type limitedListener struct {
	net.Listener
	maxOpen      int64
	writeTimeout time.Duration
	open         atomic.Int64
	refused      atomic.Int64
	log          *slog.Logger
	warned       time.Time // used by Accept alone
}

func newLimitedListener(l net.Listener, maxOpen int64, log *slog.Logger) *limitedListener {
	return &limitedListener{Listener: l, maxOpen: maxOpen, writeTimeout: writeTimeout, log: log}
}

// register exports the number of connections as metrics.
func (l *limitedListener) register(reg prometheus.Registerer, door string) {
	labels := prometheus.Labels{"door": door}
	reg.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "muster_door_connections", Help: "Open connections of clients.", ConstLabels: labels,
		}, func() float64 { return float64(l.open.Load()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "muster_door_connections_refused_total", Help: "Connections closed at once, because the door had as many as it may have.", ConstLabels: labels,
		}, func() float64 { return float64(l.refused.Load()) }),
	)
}

func (l *limitedListener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return nil, err
		case err != nil:
			l.warn("connections cannot be accepted at the moment", "err", err)
			time.Sleep(acceptRetryDelay)
		case l.open.Add(1) > l.maxOpen:
			l.open.Add(-1)
			l.refused.Add(1)
			_ = c.Close()
			l.warn("connection refused: the door has reached its limit", "from", c.RemoteAddr(), "limit", l.maxOpen)
		default:
			return &clientConn{Conn: c, writeTimeout: l.writeTimeout, release: sync.OnceFunc(func() { l.open.Add(-1) })}, nil
		}
	}
}

func (l *limitedListener) warn(message string, args ...any) {
	if now := time.Now(); now.Sub(l.warned) >= warnInterval {
		l.warned = now
		l.log.Warn(message, args...)
	}
}

// clientConn limits the time of each write, unless the HTTP server has set a deadline of
// its own, and frees its place in the listener when it is closed.
type clientConn struct {
	net.Conn
	writeTimeout time.Duration
	release      func()
	deadline     atomic.Bool // the server has set one
}

func (c *clientConn) Write(b []byte) (int, error) {
	if !c.deadline.Load() {
		if err := c.Conn.SetWriteDeadline(time.Now().Add(c.writeTimeout)); err != nil {
			return 0, err
		}
	}
	return c.Conn.Write(b)
}

func (c *clientConn) SetWriteDeadline(t time.Time) error {
	c.deadline.Store(!t.IsZero())
	return c.Conn.SetWriteDeadline(t)
}

func (c *clientConn) SetDeadline(t time.Time) error {
	c.deadline.Store(!t.IsZero())
	return c.Conn.SetDeadline(t)
}

func (c *clientConn) Close() error {
	c.release()
	return c.Conn.Close()
}
