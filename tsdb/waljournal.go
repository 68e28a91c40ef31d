package tsdb

import (
	"context"
	"errors"
	"fmt"

	"github.com/muster-metrics/muster/tsdb/journal"
	"github.com/muster-metrics/muster/tsdb/torn"
)

func (d *DB) newJournal() *journal.Journal {
	return journal.New(journal.Config{
		Dir:      d.cfg.Dir,
		MaxBytes: d.cfg.journalBytes,
		Fsync:    d.cfg.Fsync,
		Pending:  &d.cfg.disk.pending,
		LastSync: d.state.lastSync,
		Synced:   d.countJournalSync,
		Lost:     d.declareJournalLoss,
	})
}

// replayJournal writes the journal of an earlier process back into the logs. If that fails, as on a full disk, the
// node still starts, and each tenant tries again before it opens.
func (d *DB) replayJournal() error {
	if err := d.journal.Open(); err != nil {
		return err
	}
	if err := d.journal.Checkpoint(syncNone); err != nil {
		d.cfg.Log.Error("failed to replay journal, tenants stay closed until it succeeds", "err", err)
	}
	return nil
}

// syncNone is the journal.SyncAll for times at which no tenant is open.
func syncNone() map[*journal.Source]bool { return nil }

// leaveJournal removes the bytes of the closed tenant from the journal. It must precede any repair or replacement
// of the logs, which a replay would undo.
func (t *tenant) leaveJournal() error {
	return t.d.journal.Release(t.key.String(), func() map[*journal.Source]bool {
		synced, _ := t.d.syncTenants() // the periodic fsync reports the errors, which persist
		return synced
	})
}

// limitJournal fsyncs early whenever the journal is half full, until ctx is canceled.
func (d *DB) limitJournal(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-d.journal.HalfFull():
			d.syncAll()
		}
	}
}

// awaitDurable returns when the engine's samples that were committed before the call are durable, or when ctx ends.
func (d *DB) awaitDurable(ctx context.Context, e *engine) error {
	if d.cfg.MayJournal == nil || !d.cfg.MayJournal() {
		return e.logs.await(ctx)
	}
	err := d.journal.Commit(ctx, e.source)
	if err == nil && e.logs.failed.Load() { // the journal may have read pages that the kernel has dropped
		err = errSyncFailed
	}
	if err != nil && !errors.Is(err, errNotSynced) {
		err = fmt.Errorf("%w: %w", errNotSynced, err)
	}
	return err
}

func (d *DB) countJournalSync(err error) {
	d.met.journalSyncs.Inc()
	if err != nil {
		d.met.syncFailures.Inc()
		d.cfg.Log.Error("journal failed, tenants fsync their own WALs until the next checkpoint", "err", err)
	}
}

// declareJournalLoss implements journal.Config.Lost. The gap is not that of a power cut, because it may have
// acknowledged samples of tenants with Settings.Fsync.
func (d *DB) declareJournalLoss(source string, since int64, cause error) error {
	key, ok := ParseKey(source)
	if !ok {
		key = allTenants
	} else if err := torn.Incomplete.Set(d.Path(key)); err != nil {
		cause = errors.Join(cause, err)
	}
	d.cfg.Log.Error("journal could not be replayed, other replicas serve its samples", "tenant", key.Tenant, "err", cause)
	now := d.cfg.Now().UnixMilli()
	return d.state.declareGap(key, Gap{Mint: min(since, now), Maxt: max(since, now)})
}

// engineLogs implements journal.Logs.
type engineLogs struct{ e *engine }

var logNames = []string{walName, wblName}

func (l engineLogs) Names() []string {
	if l.e.ooo.open.Load() {
		return logNames
	}
	return logNames[:1]
}

func (l engineLogs) Fsync(ctx context.Context) error {
	l.e.unsynced.Store(true) // a compaction starts a segment without a commit
	return l.e.logs.await(ctx)
}
