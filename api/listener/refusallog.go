package listener

import (
	"context"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc/credentials"
)

const (
	// refusalLogInterval is the minimum time between two log lines about clients refused for the
	// same reason. A client may retry a thousand times per second.
	refusalLogInterval = 10 * time.Second
	// maxRefusalReasons limits the number of distinct refusal reasons that are tracked, because a
	// reason may contain text from a client certificate.
	maxRefusalReasons = 64
)

// RefusalLog is a rate-limited log of the clients that a port refuses, with the reason.
type RefusalLog struct {
	// OnTLSFailure, if set, is called for each failed handshake and each client that uses the wrong protocol.
	OnTLSFailure func(TLSFailure)

	log  *slog.Logger
	door string

	mu   sync.Mutex
	last map[string]time.Time // when each reason was last logged
}

// NewRefusalLog returns the log for the port with the given name, such as "write".
func NewRefusalLog(log *slog.Logger, door string) *RefusalLog {
	return &RefusalLog{log: log, door: door, last: map[string]time.Time{}}
}

// Refused logs that the port refused a client. The what argument names the refused action, such as
// "a TLS handshake".
func (l *RefusalLog) Refused(from, what, reason string) {
	if !l.due(reason, time.Now()) {
		return
	}
	level := slog.LevelWarn
	if strings.Contains(reason, "remote error") { // the client rejected this node's certificate
		level = slog.LevelInfo
	}
	l.log.Log(context.Background(), level, l.door+" port refused "+what, "from", from, "reason", reason)
}

func (l *RefusalLog) due(reason string, now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.last) >= maxRefusalReasons {
		for old, at := range l.last {
			if now.Sub(at) >= refusalLogInterval {
				delete(l.last, old)
			}
		}
	}
	if at, ok := l.last[reason]; ok && now.Sub(at) < refusalLogInterval || !ok && len(l.last) >= maxRefusalReasons {
		return false
	}
	l.last[reason] = now
	return true
}

// handshake logs a failed TLS handshake. It ignores connections that close without sending data,
// such as the TCP health checks of load balancers.
func (l *RefusalLog) handshake(from, reason string) {
	if reason == io.EOF.Error() || strings.HasSuffix(reason, syscall.ECONNRESET.Error()) {
		return
	}
	l.Refused(from, "a TLS handshake", reason)
	l.countFailure(handshakeFailure(reason))
}

// serverLog returns an ErrorLog for an http.Server, which is the only place where net/http reports
// failed handshakes. Panics are logged as errors and all other lines at debug level.
func (l *RefusalLog) serverLog() *log.Logger { return log.New(serverLines{l}, "", 0) }

type serverLines struct{ *RefusalLog }

func (l serverLines) Write(b []byte) (int, error) {
	line := strings.TrimSpace(string(b))
	if strings.Contains(line, "panic serving") {
		l.log.Error("HTTP request panicked", "door", l.door, "err", line)
		return len(b), nil
	}
	l.log.Debug(line)
	if failed, ok := strings.CutPrefix(line, "http: TLS handshake error from "); ok {
		from, reason, _ := strings.Cut(failed, ": ")
		l.handshake(from, reason)
	}
	return len(b), nil
}

// Credentials wraps the credentials of a gRPC server so that failed handshakes are logged.
func (l *RefusalLog) Credentials(c credentials.TransportCredentials) credentials.TransportCredentials {
	return loggedCredentials{c, l}
}

// loggedCredentials wraps the credentials of a gRPC server to log failed handshakes.
type loggedCredentials struct {
	credentials.TransportCredentials
	log *RefusalLog
}

// ServerHandshake implements credentials.TransportCredentials.
func (c loggedCredentials) ServerHandshake(raw net.Conn) (conn net.Conn, info credentials.AuthInfo, err error) {
	defer func() {
		if p := recover(); p != nil { // unlike net/http, gRPC would let a panic crash the process
			err = fmt.Errorf("panic: %v", p)
		}
		if err != nil {
			c.log.handshake(raw.RemoteAddr().String(), err.Error())
		}
	}()
	return c.TransportCredentials.ServerHandshake(raw)
}

// Clone implements credentials.TransportCredentials.
func (c loggedCredentials) Clone() credentials.TransportCredentials {
	return loggedCredentials{c.TransportCredentials.Clone(), c.log}
}
