package shiptest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
)

// Cluster is a set of shippers of tenant "a" that call each other directly and share a bucket.
type Cluster struct {
	Dir   string
	Nodes []*Member
	// Fault is called before each call to a member, and before each series of a stream.
	// An error fails the call or the stream.
	Fault func(call, node string) error
}

// Member is a node of a Cluster.
type Member struct {
	// MergesPlain keeps MergeLocally from packing, as before cluster version 11.
	MergesPlain bool

	*ship.Shipper
	cluster *Cluster
	Src     layout.Source
	Bucket  *RecordingBucket
	Down    bool
	Uncut   bool // has samples in its head, until a test writes them
	Idle    bool // responds to members, but builds nothing
}

// OpenCluster opens or creates a cluster in dir.
func OpenCluster(dir string, size int) (*Cluster, error) {
	c := &Cluster{Dir: dir, Fault: func(string, string) error { return nil }}
	for i := range size {
		name := fmt.Sprint("n", i+1)
		bkt, err := bucket.Open([]byte("type: FILESYSTEM\nconfig:\n  directory: "+c.Root()), nil, nil)
		if err != nil {
			return nil, err
		}
		m := &Member{cluster: c, Bucket: &RecordingBucket{Bucket: bkt}, Src: layout.Source{Tenant: "a", Incarnation: 1, Dir: filepath.Join(dir, name, "a.1"), Labels: ExternalLabels("a")}}
		ledger, err := ship.OpenLedger(filepath.Join(dir, name, "ledger"))
		if err = errors.Join(err, os.MkdirAll(m.Src.Dir, 0o700)); err != nil {
			return nil, err
		}
		m.Shipper = ship.New(ship.Config{
			Node: name, Members: peers{m}, Bucket: m.Bucket, Ledger: ledger, Sources: func() []layout.Source { return []layout.Source{m.Src} },
			AwaitsCut: func(tsdb.Key, int64) bool { return m.Uncut },
			Uploads:   &layout.Uploads{Bucket: m.Bucket, Cluster: func() string { return "c1" }, Store: name},
		})
		c.Nodes = append(c.Nodes, m)
	}
	return c, nil
}

// NewCluster is like OpenCluster, and closes the ledgers when the test ends.
func NewCluster(t *testing.T, dir string, size int) *Cluster {
	t.Helper()
	c, err := OpenCluster(dir, size)
	require.NoError(t, err)
	t.Cleanup(func() {
		for _, n := range c.Nodes {
			require.NoError(t, n.Config().Ledger.Close())
		}
	})
	return c
}

// Root returns the bucket's directory.
func (c *Cluster) Root() string { return filepath.Join(c.Dir, "bucket") }

// ClusterSeries is the number of series that Replicate writes.
const ClusterSeries = 10

// Replicate writes a window's blocks. Each series is on three consecutive nodes.
func (c *Cluster) Replicate(t *testing.T, mint int64) {
	t.Helper()
	for i, n := range c.Nodes {
		var all []labels.Labels
		var numbers []int
		for k := range ClusterSeries {
			if (i-k+ClusterSeries*len(c.Nodes))%len(c.Nodes) < 3 {
				all, numbers = append(all, labels.FromStrings("__name__", "up", "tenant_id", fmt.Sprint(k))), append(numbers, k)
			}
		}
		WriteSeries(t, n.Src.Dir, mint, all, func(i, j int) float64 { return float64(numbers[i] * j) })
	}
}

// Run runs the nodes that are not down for the given virtual time.
func (c *Cluster) Run(t *testing.T, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	var nodes sync.WaitGroup
	for _, n := range c.Nodes {
		if !n.Down && !n.Idle {
			nodes.Go(func() { _ = n.Run(ctx) })
		}
	}
	nodes.Wait()
}

// Pending returns the number of waiting blocks on each node's disk.
func (c *Cluster) Pending(t *testing.T) (counts []int) {
	t.Helper()
	for _, n := range c.Nodes {
		waiting, err := tsdb.SelectBlocks(n.Src.Dir, func(id ulid.ULID) bool { return !n.Config().Ledger.Uploaded("a", 1, id) })
		require.NoError(t, err)
		counts = append(counts, len(waiting))
	}
	return counts
}

// RequireOneCopy asserts that no block waits, and that the bucket has each sample of the given number
// of windows once, in the given number of blocks.
func (c *Cluster) RequireOneCopy(t *testing.T, windows, blocks int) {
	t.Helper()
	require.Equal(t, make([]int, len(c.Nodes)), c.Pending(t))
	require.Equal(t, windows*ClusterSeries*Samples, SamplesIn(t, c.Root()))
	require.Len(t, BlocksOf(t, c.Root()), blocks)
}
