package tsdb

import (
	"maps"
	"math"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
)

// writeNaNThreshold stores a histogram of m with the zero threshold NaN, as releases up to 0.9.0 did.
func (b *evictionBed) writeNaNThreshold(offset int64) {
	e, h, at := engineOf(b.t, b.db), ints(1), start.UnixMilli()+offset
	require.NoError(b.t, e.allowOOO(at, at))
	app := e.db.AppenderV2(b.t.Context())
	_, err := app.Append(0, labels.FromStrings("__name__", "m"), 0, at, 0, h, nil, storage.AOptions{})
	require.NoError(b.t, err)
	h.ZeroThreshold = math.NaN() // the appender has validated h, and reads it again in Commit
	require.NoError(b.t, e.commit(app))
	b.want[at] = sampleValue{h: h}
}

// requireTimes compares no values, because such a histogram equals no other.
func (b *evictionBed) requireTimes() {
	b.t.Helper()
	require.Equal(b.t, slices.Sorted(maps.Keys(b.want)), slices.Sorted(maps.Keys(heldReadings(b.t, b.db, "m"))))
}

func TestAStoredNaNZeroThresholdSurvivesReplayEvictionAndCompaction(t *testing.T) {
	b := newEvictionBed(t)
	b.writeNaNThreshold(2000)
	b.write(3001)
	b.writeNaNThreshold(1500)
	b.write(1601)
	for _, step := range []func(){
		func() { b.crash(false) },
		func() { b.restart(false) },
		func() { b.restart(true) },
		func() { require.NoError(t, b.db.Cut(t.Context(), acme)) },
		func() { b.writeNaNThreshold(4000); evict(t, b.db, everything, Evicted{1, 1}) },
		func() { b.restart(false) },
	} {
		step()
		b.requireTimes()
	}
	require.True(t, math.IsNaN(heldReadings(t, b.db, "m")[start.UnixMilli()+1500].h.ZeroThreshold))
}

// The TSDB's appender refuses such a histogram, although release 0.5.0 has acknowledged and logged it.
func TestASkippedHistogramWithTheZeroThresholdNaNIsRestored(t *testing.T) {
	b := newEvictionBed(t)
	b.dropped.Store(new(func() { b.write(2000) }))
	b.evictUnguarded()
	b.writeNaNThreshold(3000)
	b.write(4001)
	b.requireTimes()
	b.restart(true)
	b.requireTimes()
	require.True(t, math.IsNaN(heldReadings(t, b.db, "m")[start.UnixMilli()+3000].h.ZeroThreshold))
}
