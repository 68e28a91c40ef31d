package tsdb

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestEmptyLeavesNothingInTheHead(t *testing.T) {
	testkit.Long(t)
	db := openDB(t, withClock(newClock(start), 2*time.Hour))
	at := start.UnixMilli()
	mustStore(t, db, series{metric("a"), []sample{{at, 1}, {at + 5, 2}}}, series{metric("b"), []sample{{at, 7}}})
	mustStore(t, db, series{metric("a"), []sample{{at - 5000, 3}}})                       // an out-of-order sample
	mustStore(t, db, series{metric("b"), []sample{{at + 3*time.Hour.Milliseconds(), 8}}}) // a sample in the future
	blocks, err := db.Empty(t.Context(), acme)
	require.NoError(t, err)
	total := uint64(0)
	for _, b := range blocks {
		total += b.Stats.NumSamples
	}
	if n := engineOf(t, db).db.Head().NumSeries(); total != 5 || n != 0 {
		t.Fatalf("%d samples in blocks, want 5; %d series in the head", total, n)
	}
	again, err := db.Empty(t.Context(), acme)
	if err != nil || len(again) != len(blocks) {
		t.Fatalf("emptied again: %d blocks, then %d (%v)", len(blocks), len(again), err)
	}
	// A sample that arrives afterwards is written by the next call to Empty.
	mustStore(t, db, series{metric("a"), []sample{{start.Add(3*time.Hour - time.Minute).UnixMilli(), 4}}})
	late, err := db.Empty(t.Context(), acme)
	if err != nil || len(late) != len(blocks)+1 {
		t.Fatalf("a late sample: %d blocks, want %d (%v)", len(late), len(blocks)+1, err)
	}
	if none, err := db.Empty(t.Context(), Key{Tenant: "nobody", Incarnation: 1}); !errors.Is(err, ErrUnknownTenant) {
		t.Fatalf("a tenant that is not here: %v, %v", none, err)
	}
}
