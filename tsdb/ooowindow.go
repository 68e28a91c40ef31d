package tsdb

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/tsdb/manifest"
)

const (
	walName    = manifest.WALName
	wblName    = manifest.WBLName
	chunksName = manifest.ChunksName
)

const (
	// minOOOWindow is how far behind its newest sample a tenant's TSDB takes samples, in
	// milliseconds, as long as no older one arrives.
	minOOOWindow = int64(2 * time.Hour / time.Millisecond)
	// oooWindowStep is by how much more the window grows than a sample needs: the next ones
	// may be older.
	oooWindowStep = int64(time.Hour / time.Millisecond)
)

// outOfOrder is the state of an engine's out-of-order head. It is guarded by the engine's writing,
// but for its atomic fields.
type outOfOrder struct {
	open    atomic.Bool   // the window is open; changed while writing is held
	window  int64         // its width in ms, now or when it opens
	cutDone chan struct{} // closed when the last cut has written its blocks; nil: there was none
	// cutPending says that a cut has begun and none has written its blocks since. No
	// out-of-order sample may be appended then (see cutOutOfOrder).
	cutPending atomic.Bool
}

// width is that of the window in ms; 0 while it is closed.
func (o *outOfOrder) width() int64 {
	if !o.open.Load() {
		return 0
	}
	return o.window
}

// rejects reports whether no out-of-order sample may be appended now.
func (o *outOfOrder) rejects() bool { return o.cutPending.Load() || o.cutRuns() }

// cutRuns reports whether an out-of-order cut runs now.
func (o *outOfOrder) cutRuns() bool { return o.cutDone != nil && !isClosed(o.cutDone) }

// allowOOO allows out-of-order samples that are not older than oldest, until the
// engine is closed. The coordinator has already checked their age, so the window reaches
// back to any sample, however far in the future the tenant's newest one is.
//
// The write-behind log is opened for the first sample that needs it. Most tenants never do,
// and the log costs an idle one 115 KiB. The caller holds writing, no appender is open, and no
// cut runs.
func (e *engine) allowOOO(oldest int64) error {
	if e.ooo.cutPending.Load() {
		return errOOOCutFailed
	}
	ms := e.ooo.window
	if newest := e.db.Head().MaxTime(); newest > oldest && newest-oldest > ms {
		ms = newest - oldest + oooWindowStep
	}
	if e.ooo.open.Load() && ms == e.ooo.window {
		return nil
	}
	if err := e.configure(ms, e.exemplars.size); err != nil {
		return fmt.Errorf("set out-of-order window: %w", err)
	}
	e.ooo.window = ms
	// Without a log the samples would be in memory only.
	if _, err := os.Stat(filepath.Join(e.dir, wblName)); err != nil {
		return fmt.Errorf("open write-behind log: %w", err)
	}
	if !e.ooo.open.Swap(true) {
		e.listWBL()
	}
	return nil
}

// oooLogSize is the size of the log of out-of-order samples, in bytes; 0 if it has no record.
func oooLogSize(dir string) (size int64, err error) {
	files, err := logFiles(dir, wblName)
	for _, n := range files {
		size += max(n, -n)
	}
	return size, err
}

// oooLogIsLarge reports whether there are so many out-of-order samples that they have to be
// cut early. The replicas of a tenant have as many, so each has another limit.
func (e *engine) oooLogIsLarge() bool {
	size, err := oooLogSize(e.dir) // the next cut reports an error
	return err == nil && e.ooo.open.Load() && float64(size) > float64(e.cfg.MaxOOOLogBytes)*(1-e.offset/4)
}

var (
	errOOOCutRuns   = errors.New("out-of-order samples are being cut")
	errOOOCutFailed = errors.New("out-of-order samples could not be cut: no more are taken until that succeeds")
)

// lateSamples are out-of-order samples, sorted, that wait for a cut. Other writes go on
// meanwhile, so they are read back again.
type lateSamples struct {
	samples []deferredSample
	cut     <-chan struct{} // closed when it ends; nil: there are no samples
}

// await waits for the cut.
func (l *lateSamples) await(ctx context.Context) error {
	select {
	case <-l.cut:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", errOOOCutRuns, ctx.Err())
	}
}
