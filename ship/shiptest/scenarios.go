package shiptest

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/concat"
)

// WithClusters runs a test on the virtual clock with three and with five nodes. The nodes have just
// written their blocks of the window that starts at mint, an hour after its end.
func WithClusters(t *testing.T, test func(t *testing.T, c *Cluster, mint int64)) {
	testkit.Long(t)
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, mint := NewCluster(t, t.TempDir(), size), time.Now().UnixMilli()
				time.Sleep(3 * time.Hour)
				c.Replicate(t, mint)
				test(t, c, mint)
			})
		})
	}
}

// WithoutBucket turns the nodes into voters. The result restarts one of them with the bucket.
func (c *Cluster) WithoutBucket(t *testing.T) (addBucket func(i int)) {
	var configs []ship.Config
	for _, n := range c.Nodes {
		configs = append(configs, *n.Config())
		n.Shipper = ship.NewVoter(ship.Config{Node: n.Config().Node, Sources: n.Config().Sources})
		n.Idle = true
	}
	return func(i int) {
		n, cfg := c.Nodes[i], configs[i]
		monitored := ship.Monitor(n.Bucket, "muster/probe/"+cfg.Node)
		cfg.Bucket = monitored
		cfg.Monitor = monitored
		n.Shipper = ship.New(cfg)
		require.NoError(t, monitored.Probe(t.Context()))
		n.Idle = false
		n.Down = false
	}
}

// MergeLocally joins the node's blocks in [mint, maxt), as its TSDB does with or without a bucket.
func (m *Member) MergeLocally(t *testing.T, mint, maxt int64, hasBucket bool) (ulid.ULID, error) {
	blocks, err := tsdb.BlocksWithin(m.Src.Dir, mint, maxt-1)
	require.NoError(t, err)
	var inputs []concat.Input
	for _, b := range blocks {
		in, err := concat.Read(b.Dir)
		require.NoError(t, err)
		inputs = append(inputs, in)
	}
	group := concat.Plan(inputs, concat.Limits{Bytes: math.MaxInt64, HeapBytes: math.MaxInt64})[0]
	id := group.NewID()
	install := func() error {
		_, err := group.Write(t.Context(), concat.Output{Dir: filepath.Join(m.Src.Dir, id.String()), IsPacked: !m.MergesPlain, Proceed: func() error { return nil }})
		for _, in := range group {
			require.NoError(t, os.RemoveAll(in.Dir))
		}
		return err
	}
	if !hasBucket {
		return id, install()
	}
	return id, m.InheritUploads(t.Context(), m.Src.Key(), group.IDs(), id, install)
}

// WithOldWindows runs a test on three nodes that have three windows from time 0 on.
func WithOldWindows(t *testing.T, test func(*testing.T, *Cluster)) {
	testkit.Long(t)
	synctest.Test(t, func(t *testing.T) {
		c := NewCluster(t, t.TempDir(), 3)
		for i := range int64(3) {
			c.Replicate(t, i*2*Hour)
		}
		test(t, c)
	})
}

// Lose deletes a window's block from the bucket.
func (c *Cluster) Lose(t *testing.T, mint int64) catalogue.Loss {
	blocks, err := tsdb.BlocksWithin(c.Root(), mint, mint)
	require.NoError(t, err)
	require.NoError(t, os.RemoveAll(blocks[0].Dir))
	time.Sleep(time.Second)
	return catalogue.Loss{Block: catalogue.Block{Owner: 1, MinTime: mint, MaxTime: blocks[0].MaxTime}, NoticedMs: time.Now().UnixMilli()}
}

// Learn applies losses of the tenant, as if a catalogue had them.
func (m *Member) Learn(t *testing.T, losses ...catalogue.Loss) {
	require.NoError(t, m.ApplyLosses(catalogue.New(catalogue.Header{Losses: map[string][]catalogue.Loss{"a": losses}}, nil)))
}

// WithAndWithout runs a test without and with a condition that must not change its result.
func WithAndWithout(t *testing.T, condition string, test func(t *testing.T, holds bool)) {
	t.Run("without "+condition, func(t *testing.T) { test(t, false) })
	t.Run("with "+condition, func(t *testing.T) { test(t, true) })
}

// WithShippedWindows is like WithOldWindows, but uploads the windows first, and runs with and without merged blocks.
func WithShippedWindows(t *testing.T, test func(*testing.T, *Cluster)) {
	WithAndWithout(t, "merges", func(t *testing.T, merges bool) {
		WithOldWindows(t, func(t *testing.T, c *Cluster) {
			c.Run(t, 20*time.Minute)
			if merges {
				for _, n := range c.Nodes {
					n.MustMerge(t, 0, 6*Hour, true)
				}
			}
			test(t, c)
		})
	})
}

// MustMerge is like MergeLocally, but ends the test after an error.
func (m *Member) MustMerge(t *testing.T, mint, maxt int64, hasBucket bool) {
	_, err := m.MergeLocally(t, mint, maxt, hasBucket)
	require.NoError(t, err)
}
