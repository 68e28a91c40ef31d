package server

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
	// refusalLogInterval is the least time between two log lines about callers that a door refused for the
	// same reason. A client may try a thousand times a second.
	refusalLogInterval = 10 * time.Second
	// maxRefusalReasons bounds the reasons that are told apart. Part of them may come from a certificate.
	maxRefusalReasons = 64
)

// callerLog logs the callers that a door refuses, and why.
type callerLog struct {
	log  *slog.Logger
	door string

	mu   sync.Mutex
	last map[string]time.Time // when a reason was logged
}

func newCallerLog(log *slog.Logger, door string) *callerLog {
	return &callerLog{log: log, door: door, last: map[string]time.Time{}}
}

func (l *callerLog) refused(from, what, reason string) {
	if !l.due(reason, time.Now()) {
		return
	}
	level := slog.LevelWarn
	if strings.Contains(reason, "remote error") { // the client has refused this node's certificate
		level = slog.LevelInfo
	}
	l.log.Log(context.Background(), level, l.door+" door refused "+what, "from", from, "reason", reason)
}

func (l *callerLog) due(reason string, now time.Time) bool {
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

// handshake logs a failed TLS handshake. Load balancers connect to see whether the port is open, and leave
// without a word: that is none.
func (l *callerLog) handshake(from, reason string) {
	if reason == io.EOF.Error() || strings.HasSuffix(reason, syscall.ECONNRESET.Error()) {
		return
	}
	l.refused(from, "a TLS handshake", reason)
}

// serverLog returns the log of an HTTP server, which tells of failed handshakes only there. Except for
// panics, its other lines are of interest only while debugging.
func (l *callerLog) serverLog() *log.Logger { return log.New(serverLines{l}, "", 0) }

type serverLines struct{ *callerLog }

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

// loggedCredentials log the handshakes of a gRPC server that fail.
type loggedCredentials struct {
	credentials.TransportCredentials
	log *callerLog
}

// ServerHandshake implements credentials.TransportCredentials.
func (c loggedCredentials) ServerHandshake(raw net.Conn) (conn net.Conn, info credentials.AuthInfo, err error) {
	defer func() {
		if p := recover(); p != nil { // gRPC, unlike net/http, would let it end the process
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
