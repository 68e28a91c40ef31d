package tsdb

import (
	"context"
	"log/slog"
	"sync/atomic"

	"github.com/muster-metrics/muster/tsdb/torn"
)

// The TSDB (v0.317.1) reports these events only as log messages. TestRepairedLogDeclaresGap and
// TestFailedLogWriteFailsAppends verify the texts against the TSDB.
const (
	msgRepairWAL = "Encountered WAL read error, attempting repair"
	msgRepairWBL = "Encountered WBL read error, attempting repair"
	msgUnlogged  = "Failed to log out of order samples into the WAL"
	msgUnsynced  = "sync previous segment"
	minLogLevel  = slog.LevelWarn // lower levels are dropped because the TSDB logs dozens of Info messages per tenant
)

// logEvents records the events detected in the TSDB's log messages.
type logEvents struct {
	beforeRepair func(error) // called with the replay error before the TSDB changes a corrupt log
	damage       torn.Damage // why the log was repaired
	repaired     atomic.Bool // the WAL or WBL was repaired while opening
	unsynced     atomic.Bool // the fsync of a full segment failed; Linux reports that to only one caller
	unlogged     atomic.Bool // a commit succeeded without writing its out-of-order samples to the WBL
}

// logListener is a slog.Handler that forwards the TSDB's warnings and errors, and records the
// events that they report.
type logListener struct {
	next   slog.Handler
	events *logEvents
}

func (l logListener) Enabled(_ context.Context, level slog.Level) bool { return level >= minLogLevel }

func (l logListener) Handle(ctx context.Context, r slog.Record) error {
	switch r.Message {
	case msgRepairWAL, msgRepairWBL:
		l.events.repaired.Store(true)
		var cause error
		r.Attrs(func(a slog.Attr) bool {
			cause, _ = a.Value.Any().(error)
			return cause == nil
		})
		l.events.beforeRepair(cause)
	case msgUnsynced:
		l.events.unsynced.Store(true)
	case msgUnlogged:
		l.events.unlogged.Store(true)
	}
	if !l.next.Enabled(ctx, r.Level) {
		return nil
	}
	return l.next.Handle(ctx, r)
}

func (l logListener) WithAttrs(as []slog.Attr) slog.Handler {
	return logListener{next: l.next.WithAttrs(as), events: l.events}
}

func (l logListener) WithGroup(name string) slog.Handler {
	return logListener{next: l.next.WithGroup(name), events: l.events}
}
