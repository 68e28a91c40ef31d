package ship_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
)

func TestAMetaFileThatBreaksAfterTheListingIsReported(t *testing.T) {
	c := shiptest.NewCluster(t, t.TempDir(), 1)
	n := c.Nodes[0]
	id := shiptest.WriteBlock(t, n.Src.Dir, 0, 2)
	old := time.Now().Add(-time.Minute)
	require.NoError(t, os.Chtimes(n.Src.Dir, old, old))
	_, err := n.ScanAll(t.Context(), false) // lists the block, which is not due yet
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(n.Src.Dir, id.String(), layout.MetaName), []byte("{"), 0o600))
	_, err = n.Sync(t.Context())
	require.False(t, n.Config().Ledger.Uploaded("a", 1, id))
	require.Error(t, err, "the block can never be shipped")
}

func TestSyncShipsAllBlocksAlsoIfTheyCannotBeMerged(t *testing.T) {
	c := shiptest.NewCluster(t, t.TempDir(), 1)
	n := c.Nodes[0]
	shiptest.WriteBlock(t, n.Src.Dir, 0, 2)
	shiptest.WriteBlock(t, n.Src.Dir, 0, 3)
	n.Config().CheckSpace = func(int64) error { return errors.New("disk is full") }
	_, err := n.Sync(t.Context())
	require.NoError(t, err)
	require.Equal(t, []int{0}, c.Pending(t))
}

// The acknowledged value of n2 and n3 ties with the refused value of n1 while n3 is down.
func TestTheValueOfTheMajorityReachesTheBucket(t *testing.T) {
	c := shiptest.NewCluster(t, t.TempDir(), 3)
	for i, v := range []float64{9, 5, 5} {
		shiptest.WriteSeries(t, c.Nodes[i].Src.Dir, 0, []labels.Labels{labels.FromStrings("__name__", "up")}, func(int, int) float64 { return v })
	}
	c.Nodes[2].Down = true
	_, err := c.Nodes[0].Sync(t.Context())
	require.NoError(t, err)
	c.Nodes[0].Down, c.Nodes[2].Down = true, false
	_, err = c.Nodes[2].Sync(t.Context())
	require.NoError(t, err)
	require.Equal(t, []int{0, 0, 0}, c.Pending(t))
	require.Equal(t, 2*shiptest.Samples, shiptest.SamplesIn(t, c.Root()), "the bucket has only the value of n1")
}
