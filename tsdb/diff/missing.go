package diff

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"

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
	ours, theirs storage.ChunkSeriesSet
	series       subtraction
	local        storage.ChunkSeries // the current series of the local set, or nil at its end
	theirsValid  bool                // whether the remote set is positioned on an unprocessed series
	begun        bool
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
	w.Throttle.Yields = true
	if more, err = m.eachSeries(ctx, w.Add, func() bool { return w.EntryBytes() >= blockEntryBytes }); err == nil {
		meta, err = w.Finish(ctx)
	}
	return meta, more, err
}

// Exists reports whether any sample is missing. It consumes the series sets.
func (m *Missing) Exists(ctx context.Context) (found bool, err error) {
	note := func(_ labels.Labels, metas []chunks.Meta) error {
		found = len(metas) > 0
		return nil
	}
	_, err = m.eachSeries(ctx, note, func() bool { return found })
	return found, err
}

// eachSeries passes the missing chunks of each series to add, until isFull returns true. It reports whether
// more series may remain.
func (m *Missing) eachSeries(ctx context.Context, add func(labels.Labels, []chunks.Meta) error, isFull func() bool) (more bool, err error) {
	if !m.begun {
		m.nextLocal()
		m.begun, m.theirsValid = true, m.theirs.Next()
	}
	throttle := pace.Throttle{Yields: true}
	for ; m.theirsValid; m.theirsValid = m.theirs.Next() {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		if isFull() {
			return true, m.ours.Err()
		}
		throttle.Wait()
		theirs := m.theirs.At()
		for m.local != nil && labels.Compare(m.local.Labels(), theirs.Labels()) < 0 {
			throttle.Wait()
			m.nextLocal()
		}
		var ours storage.ChunkSeries
		if m.local != nil && labels.Equal(m.local.Labels(), theirs.Labels()) {
			ours = m.local
		}
		metas, err := m.series.missing(ours, theirs)
		if err == nil {
			err = add(theirs.Labels(), metas)
		}
		if err != nil {
			return false, err
		}
	}
	return false, errors.Join(m.ours.Err(), m.theirs.Err())
}

// nextLocal advances the local set. It calls At only once, because each call merges the series of the head and the blocks.
func (m *Missing) nextLocal() {
	m.local = nil
	if m.ours.Next() {
		m.local = m.ours.At()
	}
}
