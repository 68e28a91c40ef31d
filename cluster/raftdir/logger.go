package raftdir

import (
	"context"
	"fmt"
	"io"
	"log/slog"

	"github.com/hashicorp/go-hclog"
)

// NewLogger adapts log to the hclog interface that the Raft library uses. With a nil log it
// discards everything.
func NewLogger(log *slog.Logger) hclog.Logger {
	if log == nil {
		return hclog.NewNullLogger()
	}
	// The hclog logger discards its own output; a registered sink forwards every message to slog.
	logger := hclog.NewInterceptLogger(&hclog.LoggerOptions{Output: io.Discard, Level: hclog.Off})
	logger.RegisterSink(slogSink{log})
	return logger
}

type slogSink struct{ log *slog.Logger }

// levels lowers the level of routine messages that the Raft library logs as errors, such as a
// closed connection or an unreachable node. muster logs an unreachable node elsewhere, once.
var levels = map[string]slog.Level{
	"failed to decode incoming command":         slog.LevelDebug, // the peer closed the connection
	"failed to flush response":                  slog.LevelDebug,
	"failed to heartbeat to":                    slog.LevelDebug,
	"failed to appendEntries to":                slog.LevelDebug,
	"failed to pipeline appendEntries":          slog.LevelDebug,
	"failed to start pipeline replication to":   slog.LevelDebug,
	"failed to make requestVote RPC":            slog.LevelDebug,
	"failed to contact":                         slog.LevelInfo,
	"peer has newer term, stopping replication": slog.LevelInfo, // a new leader was elected
	"failed to send snapshot to":                slog.LevelWarn, // only a warning, because the Raft library retries sending the snapshot
	"failed to take snapshot":                   slog.LevelWarn, // only a warning, because the Raft library retries taking the snapshot
	// These messages are routine when a new or restarted node catches up from the log or a
	// snapshot.
	"appendEntries rejected, sending older logs": slog.LevelInfo,
	"failed to get previous log":                 slog.LevelInfo,
	"failed to get log":                          slog.LevelInfo,
	// These messages are routine at every leader change and when a cluster starts.
	"heartbeat timeout reached, starting election":  slog.LevelInfo,
	"Election timeout reached, restarting election": slog.LevelInfo,
}

// Accept implements hclog.SinkAdapter. It is called for messages of every level.
func (s slogSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	ctx, to := context.Background(), slogLevel(level)
	if known, ok := levels[msg]; ok {
		to = min(to, known)
	}
	if level == hclog.Off || !s.log.Enabled(ctx, to) {
		return
	}
	attrs := make([]slog.Attr, 0, len(args)/2+1)
	for ; len(args) >= 2; args = args[2:] {
		attrs = append(attrs, slog.Any(fmt.Sprint(args[0]), loggableValue(args[1])))
	}
	if len(args) == 1 {
		attrs = append(attrs, slog.Any("extra", loggableValue(args[0])))
	}
	s.log.LogAttrs(ctx, to, "raft: "+msg, attrs...)
}

// loggableValue converts values that slog cannot print, such as the hclog.Fmt values that Raft logs, to
// strings.
func loggableValue(v any) any {
	switch v := v.(type) {
	case hclog.Format:
		return fmt.Sprintf(fmt.Sprint(v[0]), v[1:]...)
	case fmt.Stringer:
		return fmt.Sprint(v) // fmt.Sprint, unlike calling String directly, does not panic on a nil pointer
	default:
		return v
	}
}

func slogLevel(level hclog.Level) slog.Level {
	switch level {
	case hclog.Error:
		return slog.LevelError
	case hclog.Warn:
		return slog.LevelWarn
	case hclog.Info, hclog.NoLevel:
		return slog.LevelInfo
	default: // hclog.Trace and hclog.Debug
		return slog.LevelDebug
	}
}
