package listener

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
	// maxConnections is the upper limit on client connections per port.
	maxConnections = 16_384
	// acceptRetryDelay is the pause after a failed accept. Without a free file descriptor, an
	// immediate retry would fail too.
	acceptRetryDelay = 50 * time.Millisecond
	// writeTimeout limits a single write to a client. The kernel buffers responses, so the timeout
	// affects only clients that stop reading.
	writeTimeout = time.Minute
	// warnInterval is the minimum time between two warnings from one listener.
	warnInterval = 10 * time.Second
)

// ConnectionLimit returns the number of concurrent connections allowed per port. It is at most a
// quarter of the open file limit, because blocks and WALs need descriptors too.
func ConnectionLimit() int64 {
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return maxConnections
	}
	return max(int64(min(files.Cur/4, maxConnections)), 1)
}

// Limited limits the number of open connections and the duration of each write to them.
// Accept returns an error only after Close. System errors, such as running out of file descriptors,
// are logged and retried.
type Limited struct {
	net.Listener
	maxOpen      int64
	writeTimeout time.Duration
	open         atomic.Int64
	refused      atomic.Int64
	log          *slog.Logger
	lastWarning  time.Time // time of the last warning; used only by Accept
}

// NewLimited wraps l. Connections beyond maxOpen are closed as soon as they are accepted.
func NewLimited(l net.Listener, maxOpen int64, log *slog.Logger) *Limited {
	return &Limited{Listener: l, maxOpen: maxOpen, writeTimeout: writeTimeout, log: log}
}

// Register exports the number of connections as metrics.
func (l *Limited) Register(reg prometheus.Registerer, door string) {
	labels := prometheus.Labels{"door": door}
	reg.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "muster_door_connections", Help: "Number of open client connections.", ConstLabels: labels,
		}, func() float64 { return float64(l.open.Load()) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "muster_door_connections_refused_total", Help: "Total number of connections closed immediately because the port had reached its connection limit.", ConstLabels: labels,
		}, func() float64 { return float64(l.refused.Load()) }),
	)
}

// Accept implements net.Listener.
func (l *Limited) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return nil, err
		case err != nil:
			l.warn("failed to accept connection, retrying", "err", err)
			time.Sleep(acceptRetryDelay)
		case l.open.Add(1) > l.maxOpen:
			l.open.Add(-1)
			l.refused.Add(1)
			_ = c.Close()
			l.warn("connection refused: connection limit of the port reached", "from", c.RemoteAddr(), "limit", l.maxOpen)
		default:
			return &clientConn{Conn: c, writeTimeout: l.writeTimeout, release: sync.OnceFunc(func() { l.open.Add(-1) })}, nil
		}
	}
}

func (l *Limited) warn(message string, args ...any) {
	if now := time.Now(); now.Sub(l.lastWarning) >= warnInterval {
		l.lastWarning = now
		l.log.Warn(message, args...)
	}
}

// clientConn applies a timeout to each write, unless the HTTP server has set its own deadline.
// Close decrements the listener's count of open connections.
type clientConn struct {
	net.Conn
	writeTimeout time.Duration
	release      func()
	deadline     atomic.Bool // whether the HTTP server has set a write deadline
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
