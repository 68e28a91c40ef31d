package ship

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/tsdb"
)

// cluster is a set of shippers of tenant "a" that call each other directly and share a bucket.
type cluster struct {
	dir   string
	nodes []*member
	// fault is called before each call to a member, and before each series of a stream.
	// An error fails the call or the stream.
	fault func(call, node string) error
}

type member struct {
	*Shipper
	cluster *cluster
	src     Source
	bucket  *recorder
	down    bool
	uncut   bool // has samples in its head, until contest writes them
	idle    bool // responds to members, but builds nothing
}

// openCluster opens or creates a cluster in dir.
func openCluster(dir string, size int) (*cluster, error) {
	c := &cluster{dir: dir, fault: func(string, string) error { return nil }}
	for i := range size {
		name := fmt.Sprint("n", i+1)
		bkt, err := bucket.Open([]byte("type: FILESYSTEM\nconfig:\n  directory: "+c.root()), nil, nil)
		if err != nil {
			return nil, err
		}
		m := &member{cluster: c, bucket: &recorder{Bucket: bkt}, src: Source{Tenant: "a", Incarnation: 1, Dir: filepath.Join(dir, name, "a.1"), Labels: external("a")}}
		ledger, err := OpenLedger(filepath.Join(dir, name, "ledger"))
		if err = errors.Join(err, os.MkdirAll(m.src.Dir, 0o700)); err != nil {
			return nil, err
		}
		m.Shipper = New(Config{
			Node: name, Members: peers{m}, Bucket: m.bucket, Ledger: ledger, Sources: func() []Source { return []Source{m.src} },
			AwaitsCut: func(tsdb.Key, int64) bool { return m.uncut },
			Uploads:   &Uploads{Bucket: m.bucket, Cluster: func() string { return "c1" }, Store: name},
		})
		c.nodes = append(c.nodes, m)
	}
	return c, nil
}

func newCluster(t *testing.T, dir string, size int) *cluster {
	t.Helper()
	c, err := openCluster(dir, size)
	require.NoError(t, err)
	t.Cleanup(func() {
		for _, n := range c.nodes {
			require.NoError(t, n.cfg.Ledger.Close())
		}
	})
	return c
}

func (c *cluster) root() string { return filepath.Join(c.dir, "bucket") }

// clusterSeries is the number of series that replicate writes.
const clusterSeries = 10

// replicate writes a window's blocks. Each series is on three consecutive nodes.
func (c *cluster) replicate(t *testing.T, mint int64) {
	t.Helper()
	for i, n := range c.nodes {
		var all []labels.Labels
		var numbers []int
		for k := range clusterSeries {
			if (i-k+clusterSeries*len(c.nodes))%len(c.nodes) < 3 {
				all, numbers = append(all, labels.FromStrings("__name__", "up", "tenant_id", fmt.Sprint(k))), append(numbers, k)
			}
		}
		writeSeries(t, n.src.Dir, mint, all, func(i, j int) float64 { return float64(numbers[i] * j) })
	}
}

// run runs the nodes that are not down for the given virtual time.
func (c *cluster) run(t *testing.T, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	var nodes sync.WaitGroup
	for _, n := range c.nodes {
		if !n.down && !n.idle {
			nodes.Go(func() { _ = n.Run(ctx) })
		}
	}
	nodes.Wait()
}

// pending returns the number of waiting blocks on each node's disk.
func (c *cluster) pending(t *testing.T) (counts []int) {
	t.Helper()
	for _, n := range c.nodes {
		waiting, err := tsdb.SelectBlocks(n.src.Dir, func(id ulid.ULID) bool { return !n.cfg.Ledger.Safe("a", 1, id) })
		require.NoError(t, err)
		counts = append(counts, len(waiting))
	}
	return counts
}

// requireOneCopy asserts that no block waits, and that the bucket has each sample of the given number
// of windows once, in the given number of blocks.
func (c *cluster) requireOneCopy(t *testing.T, windows, blocks int) {
	t.Helper()
	require.Equal(t, make([]int, len(c.nodes)), c.pending(t))
	require.Equal(t, windows*clusterSeries*samples, samplesIn(t, c.root()))
	require.Len(t, blocksOf(t, c.root()), blocks)
}

// builder returns the node that comes first for the two-hour window that starts at mint.
func (c *cluster) builder(mint int64) *member {
	w := Window{"a", 1, mint, mint + 2*hour}
	return slices.MinFunc(c.nodes, func(a, b *member) int {
		return candidate{node: a.cfg.Node, window: w}.compare(candidate{node: b.cfg.Node, window: w})
	})
}

// refuseBlocks returns a function for recorder.refuse that fails the uploads of blocks.
func refuseBlocks(fail func() error) func(op, name string) error {
	return func(op, name string) error {
		if op == "upload" && !strings.HasPrefix(name, "muster"+objstore.DirDelim) {
			return fail()
		}
		return nil
	}
}

// peers implements Members for one node.
type peers struct{ self *member }

func (p peers) reach(call, node string) (*member, error) {
	c := p.self.cluster
	n := c.nodes[slices.IndexFunc(c.nodes, func(n *member) bool { return n.cfg.Node == node })]
	if n.down {
		return nil, errors.New("node is down")
	}
	return n, c.fault(call, node)
}

func askPeers[A any](p peers, call string, ask func(*member) A) map[string]A {
	out := map[string]A{}
	for _, n := range p.self.cluster.nodes {
		if n == p.self {
			continue
		}
		var answer A
		if _, err := p.reach(call, n.cfg.Node); err == nil {
			answer = ask(n)
		}
		out[n.cfg.Node] = answer
	}
	return out
}

func (p peers) Offers(context.Context) map[string]Offer { return askPeers(p, "offer", (*member).Offer) }

func (p peers) Holdings(_ context.Context, w Window) map[string]Holding {
	return askPeers(p, "holding", func(n *member) Holding { return n.Holding(w) })
}

// CanOutvote follows replicate, in which any two nodes share a series.
func (peers) CanOutvote(_ Window, absent []string) bool { return len(absent) > 1 }

func (p peers) Quorum(Window) int { return min(2, len(p.self.cluster.nodes)) }

func (p peers) MarkShipped(_ context.Context, node string, notice Notice) error {
	n, err := p.reach("notice", node)
	if err != nil {
		return err
	}
	return n.MarkShipped(notice)
}

func (p peers) OpenBlock(ctx context.Context, node string, key tsdb.Key, id ulid.ULID, exactNames bool) (storage.ChunkSeriesSet, error) {
	n, err := p.reach("open", node)
	if err != nil {
		return nil, err
	}
	set, block, err := n.OpenBlock(ctx, key, id, exactNames)
	if err != nil {
		return storage.ErrChunkSeriesSet(err), nil
	}
	context.AfterFunc(ctx, func() { _ = block.Close() })
	return &stream{ChunkSeriesSet: set, fault: func() error { return n.cluster.fault("series", node) }}, nil
}

// errSilentEnd makes a stream end early without an error.
var errSilentEnd = errors.New("silent end")

type stream struct {
	storage.ChunkSeriesSet
	fault func() error
	err   error
}

func (s *stream) Next() bool {
	s.err = s.fault()
	return s.err == nil && s.ChunkSeriesSet.Next()
}

func (s *stream) Err() error {
	if errors.Is(s.err, errSilentEnd) {
		return nil
	}
	return errors.Join(s.err, s.ChunkSeriesSet.Err())
}
