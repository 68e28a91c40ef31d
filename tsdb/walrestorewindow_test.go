package tsdb

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The first restored series advances the head's newest time, and with it the start of the out-of-order window.
func TestRestoredSamplesDoNotMakeOtherSkippedSamplesTooOld(t *testing.T) {
	b := newEvictionBed(t)
	at := start.UnixMilli()
	mustPut(t, b.db, floatsOf("n", sample{at, 1}, sample{at + 1000, 1}))
	b.dropped.Store(new(func() { b.write(2000) }))
	b.evictUnguarded()
	b.dropped.Store(new(func() { mustPut(t, b.db, floatsOf("n", sample{at + 2000, 1})) }))
	b.evictRefUnguarded(2)
	b.write(-1000) // with a WBL, the opening after a crash discards the head chunk files and their times
	mustPut(t, b.db, floatsOf("n", sample{at - 1000, 1}))
	const interval = 15 * time.Second
	for offset := interval; offset <= 150*time.Minute; offset += interval {
		b.write(offset.Milliseconds())
		mustPut(t, b.db, floatsOf("n", sample{at + offset.Milliseconds(), 1}))
	}
	counts := func() []int { return []int{len(heldReadings(t, b.db, "m")), len(heldReadings(t, b.db, "n"))} }
	want := []int{len(b.want), len(b.want)}
	require.Equal(t, want, counts(), "before the upgrade")
	b.crash(true)
	require.Equal(t, want, counts(), "after the upgrade")
}
