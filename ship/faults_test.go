package ship

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

func TestAMetaFileThatBreaksAfterTheListingIsReported(t *testing.T) {
	c := newCluster(t, t.TempDir(), 1)
	n := c.nodes[0]
	id := writeBlock(t, n.src.Dir, 0, 2)
	old := time.Now().Add(-time.Minute)
	require.NoError(t, os.Chtimes(n.src.Dir, old, old))
	_, err := n.scanAll(t.Context(), false) // lists the block, which is not due yet
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(n.src.Dir, id.String(), metaName), []byte("{"), 0o600))
	_, err = n.Sync(t.Context())
	require.False(t, n.cfg.Ledger.Safe("a", 1, id))
	require.Error(t, err, "the block can never be shipped")
}

func TestSyncShipsAllBlocksAlsoIfTheyCannotBeMerged(t *testing.T) {
	c := newCluster(t, t.TempDir(), 1)
	n := c.nodes[0]
	writeBlock(t, n.src.Dir, 0, 2)
	writeBlock(t, n.src.Dir, 0, 3)
	n.cfg.CheckSpace = func(int64) error { return errors.New("disk is full") }
	_, err := n.Sync(t.Context())
	require.NoError(t, err)
	require.Equal(t, []int{0}, c.pending(t))
}

// The acknowledged value of n2 and n3 ties with the refused value of n1 while n3 is down.
func TestTheValueOfTheMajorityReachesTheBucket(t *testing.T) {
	c := newCluster(t, t.TempDir(), 3)
	for i, v := range []float64{9, 5, 5} {
		writeSeries(t, c.nodes[i].src.Dir, 0, []labels.Labels{labels.FromStrings("__name__", "up")}, func(int, int) float64 { return v })
	}
	c.nodes[2].down = true
	_, err := c.nodes[0].Sync(t.Context())
	require.NoError(t, err)
	c.nodes[0].down, c.nodes[2].down = true, false
	_, err = c.nodes[2].Sync(t.Context())
	require.NoError(t, err)
	require.Equal(t, []int{0, 0, 0}, c.pending(t))
	require.Equal(t, 2*samples, samplesIn(t, c.root()), "the bucket has only the value of n1")
}
