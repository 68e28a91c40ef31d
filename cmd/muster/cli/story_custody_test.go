package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// leaving is a cluster whose last node leaves. Two tenants have samples in order, out of
// order and slightly in the future: tenant a with three replicas, tenant solo with one,
// on the last two nodes.
type leaving struct {
	*bed
	t    *testing.T
	now  int64
	last int
}

func beginLeaving(t *testing.T, nodes int, change ...func(*server.Config)) *leaving {
	l := &leaving{slottedBed(t, nodes, 3, fewSlots, change...), t, time.Now().UnixMilli(), nodes - 1}
	l.cli(0, "ring", "create", "single", "--tenants", "solo", "--nodes", fmt.Sprintf("n%d,n%d", nodes-1, nodes), "--replication-factor", "1")
	l.settle()
	for k, tenant := range []string{"a", "solo"} {
		l.write(k, tenant, batch("m", 100, l.now)...)
		l.write(k, tenant, batch("m", 100, l.now-30*60_000)...)
		l.write(k, tenant, batch("m", 100, l.now+60_000)...)
	}
	return l
}

// remove starts the removal of the last node.
func (l *leaving) remove(bucketIsEnough bool) {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Patience)
	defer cancel()
	answer, err := l.nodes[0].node.Cluster.Propose(ctx, &clusterpb.Command{Change: &clusterpb.Command_BeginRemoval{
		BeginRemoval: &clusterpb.BeginRemoval{Name: l.nodes[l.last].cfg.Name, BucketIsEnough: bucketIsEnough},
	}})
	require.NoError(l.t, err)
	require.Nil(l.t, answer.GetRefusal())
}

// gone waits until the last node is no longer a member.
func (l *leaving) gone() {
	l.t.Helper()
	testkit.Eventually(l.t, "the last node has left", func() error {
		for i := range l.last {
			if l.nodes[i].node == nil {
				continue
			}
			if m := l.nodes[i].node.Cluster.State().Member(l.nodes[l.last].cfg.Name); m != nil {
				_, progress := l.nodes[l.last].node.Evacuator.Progress()
				return fmt.Errorf("n%d: it is %v: %s", i+1, m.GetState(), progress)
			}
		}
		return nil
	})
}

func (l *leaving) count(i int, tenant string) (map[string]float64, error) {
	return l.ask(i, "-t", tenant, fmt.Sprintf("sum(count_over_time(m[2h] @ %d))", l.now/1000+120))
}

// all checks that every remaining node finds all samples.
func (l *leaving) all(tenants ...string) {
	l.t.Helper()
	for i := range l.last {
		for _, tenant := range tenants {
			testkit.Eventually(l.t, "a complete answer", func() error {
				got, err := l.count(i, tenant)
				if err == nil {
					require.Equal(l.t, map[string]float64{"{}": 300}, got, "n%d, %s", i+1, tenant)
				}
				return err
			})
		}
	}
}

// keeper is the first node that keeps the last node's blocks.
func (l *leaving) keeper() int {
	l.t.Helper()
	st := l.nodes[0].node.Cluster.State()
	own := st.StoreByID(storeIDOf(l.t, l.nodes[l.last].cfg))
	require.NotEmpty(l.t, own.GetCustodians())
	require.Zero(l.t, own.GetLost())
	for i := range l.last {
		if st.Member(l.nodes[i].cfg.Name).GetStore() == own.GetCustodians()[0] {
			return i
		}
	}
	l.t.Fatal("nobody keeps it")
	return 0
}

func storeIDOf(t *testing.T, c server.Config) []byte {
	t.Helper()
	id, err := server.StoreID(filepath.Join(c.DataDir, "store_id"))
	require.NoError(t, err)
	return id[:]
}

// streamed counts the series with a replica label at a node's store door.
func (l *leaving) streamed(i int, tenant, replica string) int {
	l.t.Helper()
	conn, err := dialGRPC(l.nodes[i].cfg.GRPC, insecure.NewCredentials())
	require.NoError(l.t, err)
	defer conn.Close()
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Patience)
	defer cancel()
	stream, err := storepb.NewStoreClient(conn).Series(ctx, &storepb.SeriesRequest{
		MinTime: 0, MaxTime: l.now + 3600_000, Matchers: []*storepb.LabelMatcher{
			{Type: storepb.LabelMatcher_EQ, Name: "__name__", Value: "m"},
			{Type: storepb.LabelMatcher_EQ, Name: "tenant_id", Value: tenant},
			{Type: storepb.LabelMatcher_EQ, Name: "receive_replica", Value: replica},
		},
	})
	require.NoError(l.t, err)
	n := 0
	for {
		resp, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return n
		}
		require.NoError(l.t, err)
		if resp.GetSeries() != nil {
			n++
		}
	}
}

// TestANodeThatLeavesTakesNothingWithIt removes a node that alone has series of a tenant
// and restarts it meanwhile. The other nodes must find all samples, also after the
// custodian has restarted and after it has left as well.
func TestANodeThatLeavesTakesNothingWithIt(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		l := beginLeaving(t, 5)
		alone := l.streamed(l.last, "solo", "n5")
		require.NotZero(t, alone)
		l.remove(false)
		testkit.Eventually(l.t, "its slots have moved", func() error {
			n := l.nodes[l.last].node
			if d := n.Cluster.State().StoreUse(5); d.Slots+d.Open > 0 {
				return fmt.Errorf("%+v", d)
			}
			return nil
		})
		l.stop(l.last)
		l.start(l.last)
		l.gone()
		l.stop(l.last)
		l.all("a", "solo")
		first := l.keeper()
		require.Equal(t, alone, l.streamed(first, "solo", "n5"), "under the old replica label")
		require.Contains(t, l.nodes[0].node.Cluster.State().StoreLocation(5), l.nodes[first].cfg.Name)
		l.stop(first)
		l.start(first)
		l.settle()
		l.all("solo")
		l.handOn(first)
	})
}

// handOn removes the keeper as well: another one has both stores then, and a
// tenant's end is its end there, too.
func (l *leaving) handOn(first int) {
	t := l.t
	t.Helper()
	// The keeper becomes the one that leaves.
	l.nodes[first], l.nodes[l.last-1] = l.nodes[l.last-1], l.nodes[first]
	gone := storeIDOf(t, l.nodes[l.last].cfg)
	l.last--
	l.cli(0, "ring", "set", "single", "--nodes", "n1,n2,n3,n4", "--replication-factor", "1")
	l.remove(false)
	l.gone()
	l.stop(l.last)
	st := l.nodes[0].node.Cluster.State()
	second := st.StoreByID(gone)
	require.NotEmpty(t, second.GetCustodians())
	require.Zero(t, second.GetLost())
	require.NotContains(t, second.GetCustodians(), st.StoreByID(storeIDOf(t, l.nodes[l.last].cfg)).GetNumber())
	l.all("a", "solo")
	key := st.Tenant("solo").GetIncarnation()
	l.cli(0, "tenant", "delete", "solo", "--now")
	for i := range l.last {
		n := l.nodes[i].node
		testkit.Eventually(l.t, "the kept blocks are gone", func() error {
			if err := n.Custodian.RemoveExpired(context.Background()); err != nil {
				return err
			}
			for _, id := range n.Adopted.StoreIDs() {
				for _, k := range n.Adopted.Keys(id) {
					if k.Tenant == "solo" && k.Incarnation == key {
						return fmt.Errorf("%s of store %s is kept", k, id)
					}
				}
			}
			return nil
		})
	}
}

// TestBlocksInTheBucketAreShippedOnce removes two nodes. The first ships its blocks and
// also hands them to a custodian, which must not ship them again. The second has
// --bucket-is-enough: queries must name what is only in the bucket, and be complete for
// tenants with other replicas.
func TestBlocksInTheBucketAreShippedOnce(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		bucket := t.TempDir()
		l := beginLeaving(t, 5, func(c *server.Config) {
			c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		})
		l.remove(false)
		l.gone()
		l.stop(l.last)
		l.all("a", "solo")
		before := blocksOfReplica(t, bucket, "n5")
		require.NotZero(t, before)
		keeper := l.nodes[l.keeper()].node
		leftFirst := storeIDOf(t, l.nodes[l.last].cfg)
		_, err := keeper.Shipper.Sync(context.Background())
		require.NoError(t, err)
		require.Equal(t, before, blocksOfReplica(t, bucket, "n5"))
		for _, id := range keeper.Adopted.StoreIDs() {
			for _, key := range keeper.Adopted.Keys(id) {
				for _, b := range keeper.Adopted.Blocks(id, key) {
					require.Contains(t, readText(t, filepath.Join(bucket, b.ULID.String(), "meta.json")), `"n5"`)
				}
			}
		}

		l.last--
		l.cli(0, "ring", "set", "single", "--nodes", "n1,n4", "--replication-factor", "1")
		l.remove(true)
		l.gone()
		l.stop(l.last)
		own := l.nodes[0].node.Cluster.State().StoreByID(storeIDOf(t, l.nodes[l.last].cfg))
		require.Empty(t, own.GetCustodians())
		require.True(t, own.GetInBucket())
		require.Zero(t, own.GetLost())
		l.lacks("solo", "n4 (its former store 4 is in the bucket only: ask the Store Gateway)")
		if len(l.nodes[0].node.Cluster.State().StoreByID(leftFirst).GetCustodians()) > 0 {
			l.all("a")
		} else { // n4 has left with what it kept for n5: two of three replicas are in the bucket only
			l.lacks("a", "n5 (its former store 5 is in the bucket only: ask the Store Gateway)")
		}
		require.NotZero(t, blocksOfReplica(t, bucket, "n4"))
	})
}

// lacks checks that the answer for a tenant is incomplete and says what is missing and
// where it is.
func (l *leaving) lacks(tenant, what string) {
	l.t.Helper()
	testkit.Eventually(l.t, "the lack is named", func() error {
		_, err := l.count(0, tenant)
		if err == nil || !strings.Contains(err.Error(), what) {
			return fmt.Errorf("%w: want %s", errors.Join(err, errors.New("not named")), what)
		}
		return nil
	})
}

// blocksOfReplica counts a node's blocks in the bucket.
func blocksOfReplica(t *testing.T, bucket, node string) int {
	t.Helper()
	metas, err := filepath.Glob(filepath.Join(bucket, "*", "meta.json"))
	require.NoError(t, err)
	n := 0
	for _, m := range metas {
		if strings.Contains(readText(t, m), fmt.Sprintf("%q: %q", "receive_replica", node)) {
			n++
		}
	}
	return n
}

func readText(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(b)
}
