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
	// minOOOWindow is the initial out-of-order window of a tenant's TSDB, in milliseconds. The
	// window grows when an older sample arrives.
	minOOOWindow = int64(2 * time.Hour / time.Millisecond)
	// oooWindowStep is the extra margin by which the out-of-order window grows, in milliseconds,
	// because the next samples may be older still.
	oooWindowStep = int64(time.Hour / time.Millisecond)
)

// outOfOrder is the state of an engine's out-of-order head. The engine's writing lock guards its
// non-atomic fields.
type outOfOrder struct {
	open    atomic.Bool   // whether out-of-order ingestion is enabled; changed under the writing lock
	window  int64         // out-of-order window in milliseconds; applies once enabled
	cutDone chan struct{} // closed when the latest out-of-order compaction has written its blocks; nil before the first such compaction
	// cutPending is true from the start of an out-of-order compaction until such a compaction has
	// written its blocks. No out-of-order sample may be appended during that time (see
	// cutOutOfOrder).
	cutPending atomic.Bool
	compacted  atomic.Bool // whether the last out-of-order compaction since the opening has succeeded
}

// width returns the out-of-order window in milliseconds, or 0 if out-of-order ingestion is
// disabled.
func (o *outOfOrder) width() int64 {
	if !o.open.Load() {
		return 0
	}
	return o.window
}

// rejects reports whether out-of-order appends are currently blocked.
func (o *outOfOrder) rejects() bool { return o.cutPending.Load() || o.cutRuns() }

// cutRuns reports whether the out-of-order head is being compacted.
func (o *outOfOrder) cutRuns() bool { return o.cutDone != nil && !isClosed(o.cutDone) }

// allowOOO widens the out-of-order window to include the given time range, until the TSDB is closed.
// The node that received the write has already checked the samples' age, so the window extends back
// to any sample, even if the tenant's newest sample is far in the future.
//
// The write-behind log (WBL) is opened for the first sample that needs it. Most tenants never need
// it, and it costs an idle tenant 115 KiB. The caller holds the writing lock, no appender is open,
// and no out-of-order compaction is running.
func (e *engine) allowOOO(oldest, newest int64) error {
	if e.ooo.cutPending.Load() {
		return errOOOCutFailed
	}
	ms := e.ooo.window
	newest = max(newest, e.db.Head().MaxTime()) // appending the newest sample may move the window
	if newest > oldest && newest-oldest > ms {
		ms = newest - oldest + oooWindowStep
	}
	if e.ooo.open.Load() && ms == e.ooo.window {
		return nil
	}
	if err := e.configure(ms, e.exemplars.size); err != nil {
		return fmt.Errorf("set out-of-order window: %w", err)
	}
	e.ooo.window = ms
	// Without a WBL, out-of-order samples would exist only in memory.
	if _, err := os.Stat(filepath.Join(e.dir, wblName)); err != nil {
		return fmt.Errorf("open write-behind log: %w", err)
	}
	if !e.ooo.open.Swap(true) {
		e.listWBL()
	}
	return nil
}

// oooLogSize returns the size of the write-behind log in bytes, or 0 if it has no records.
func oooLogSize(dir string) (size int64, err error) {
	files, err := logFiles(dir, wblName)
	for _, n := range files {
		size += max(n, -n)
	}
	return size, err
}

// cutOutOfOrderUnlessEmpty avoids the compaction of an empty out-of-order head, in which the TSDB sorts all series
// while late samples wait.
func (e *engine) cutOutOfOrderUnlessEmpty(ctx context.Context) error {
	now := e.cfg.Now().UnixMilli()
	t := e.owner.Load()
	if t == nil || !e.ooo.isEmpty(e.dir) {
		return e.cutOutOfOrder(ctx)
	}
	return t.files.changeHead(func(h *manifest.Head) error {
		h.WBLSince = now
		return nil
	})
}

// isEmpty reports whether the out-of-order head has been compacted, and the log segment that was started then
// is still empty.
func (o *outOfOrder) isEmpty(dir string) bool {
	if !o.compacted.Load() {
		return false
	}
	files, err := logFiles(dir, wblName)
	for _, size := range files {
		if size != 0 {
			return false
		}
	}
	return err == nil && len(files) == 1
}

// oooLogIsLarge reports whether the write-behind log is so large that the out-of-order head must be
// compacted early. All replicas of a tenant receive the same samples, so each uses a different
// threshold to stagger the compactions.
func (e *engine) oooLogIsLarge() bool {
	size, err := oooLogSize(e.dir) // an error is ignored here because the next compaction reports it
	return err == nil && e.ooo.open.Load() && float64(size) > float64(e.cfg.MaxOOOLogBytes)*(1-e.offset/4)
}

var (
	errOOOCutRuns   = errors.New("the out-of-order head is being compacted")
	errOOOCutFailed = errors.New("out-of-order samples are refused until a failed compaction of the out-of-order head succeeds")
)

// lateSamples are sorted out-of-order samples that wait for a compaction of the out-of-order head.
// Other writes continue in the meantime, so the samples are checked against the stored data again
// afterwards.
type lateSamples struct {
	samples []deferredSample
	cut     <-chan struct{} // closed when the compaction ends; nil if no samples are waiting
}

// await waits until the out-of-order compaction ends or ctx is canceled.
func (l *lateSamples) await(ctx context.Context) error {
	select {
	case <-l.cut:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", errOOOCutRuns, ctx.Err())
	}
}
