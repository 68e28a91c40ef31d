package ship_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/shiptest"
)

func TestFailedAttemptsToLeaveABucketKeepTheFormerBuckets(t *testing.T) {
	l := shiptest.NewBed(t).Ledger
	shipped := ship.Entry{Tenant: "a", Incarnation: 1, Block: ulid.Make()}
	require.NoError(t, l.Record(shipped))
	require.NoError(t, l.Leave("first"))
	require.NoError(t, l.Record(shipped))

	require.NoError(t, os.Remove(l.FormerPath()))
	require.NoError(t, os.Mkdir(l.FormerPath(), 0o700)) // makes the write fail
	for range ship.MaxFormerBuckets {
		require.Error(t, l.Leave("second"))
	}
	require.NoError(t, os.Remove(l.FormerPath()))
	require.NoError(t, l.Leave("second"))
	require.EqualValues(t, "first second", l.AlsoIn(shipped.Block, "third"))
}

func TestShipperForgetsDeletedBlocks(t *testing.T) {
	b := shiptest.NewBed(t, "a", "b")
	kept, gone := shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 2), shiptest.WriteBlock(t, b.Sources[0].Dir, 2*shiptest.Hour, 2)
	other := shiptest.WriteBlock(t, b.Sources[1].Dir, 0, 2)
	b.Sync(t)
	shiptest.Must(t, os.RemoveAll(filepath.Join(b.Sources[0].Dir, gone.String())))
	all := b.Sources
	b.Sources = all[:1] // the shipper temporarily does not see tenant b
	b.Sync(t)
	b.Sources = all
	if !b.IsShipped(0, kept) || b.IsShipped(0, gone) || !b.IsShipped(1, other) {
		t.Error("forgot the wrong one")
	}
	if n := b.Sync(t); n != 0 {
		t.Errorf("shipped %d blocks again", n)
	}
}
