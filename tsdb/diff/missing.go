package diff

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/pace"
)

const (
	// blockEntryBytes is the size of index entries at which a block is finished, so that the caller
	// can check the free disk space, and an interrupted repair keeps its progress.
	blockEntryBytes = 64 << 20
	// segmentBytes is the size of a block's chunk files.
	segmentBytes = 64 << 20
)

// Missing computes the samples that another replica has and this replica does not. Both series sets
// must be sorted by labels.
type Missing struct {
	ours, theirs           storage.ChunkSeriesSet
	series                 subtraction
	oursValid, theirsValid bool // whether the local and the remote set are positioned on an unprocessed series
	begun                  bool
}

// NewMissing compares the local and the remote series set within the given one-minute intervals, which
// must all lie in one block's time range. The merge function chooses the value if the remote set has
// several values for one timestamp.
func NewMissing(ours, theirs storage.ChunkSeriesSet, in Minutes, merge Merge) *Missing {
	return &Missing{ours: ours, theirs: theirs, series: subtraction{in: in, merge: merge}}
}

// OnConflict makes WriteBlock call f with the label hash and the timestamp of each sample for which the
// two sets have several values. WriteBlock itself never replaces a value.
func (m *Missing) OnConflict(f func(series uint64, t int64)) { m.series.onConflict = f }

// WriteBlock writes missing samples as a block in dir, and returns the block's metadata instead of
// writing meta.json. If there are no samples, the content of dir should be discarded. The caller
// must call WriteBlock again as long as the boolean result is true.
func (m *Missing) WriteBlock(ctx context.Context, dir string) (meta promtsdb.BlockMeta, more bool, err error) {
	w, err := blockdir.NewWriter(dir, segmentBytes)
	if err != nil {
		return meta, false, err
	}
	defer w.Close()
	if more, err = m.writeSeries(ctx, w); err == nil {
		meta, err = w.Finish(ctx)
	}
	return meta, more, err
}

// writeSeries writes the missing chunks of each series until the block is full. It reports whether
// more series may remain.
func (m *Missing) writeSeries(ctx context.Context, w *blockdir.Writer) (more bool, err error) {
	if !m.begun {
		m.begun, m.oursValid, m.theirsValid = true, m.ours.Next(), m.theirs.Next()
	}
	var throttle pace.Throttle
	for ; m.theirsValid; m.theirsValid = m.theirs.Next() {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		if w.EntryBytes() >= blockEntryBytes {
			return true, m.ours.Err()
		}
		throttle.Wait()
		theirs := m.theirs.At()
		for m.oursValid && labels.Compare(m.ours.At().Labels(), theirs.Labels()) < 0 {
			m.oursValid = m.ours.Next()
		}
		var ours storage.ChunkSeries
		if m.oursValid && labels.Equal(m.ours.At().Labels(), theirs.Labels()) {
			ours = m.ours.At()
		}
		metas, err := m.series.missing(ours, theirs)
		if err == nil {
			err = w.Add(theirs.Labels(), metas)
		}
		if err != nil {
			return false, err
		}
	}
	return false, errors.Join(m.ours.Err(), m.theirs.Err())
}
