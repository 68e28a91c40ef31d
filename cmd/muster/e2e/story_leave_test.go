package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/cmd/muster/server/datadir"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// leaving is a test cluster whose last node is to be removed. Two tenants have in-order,
// out-of-order and slightly future samples: "a" with three replicas, and "solo" with one replica on
// a ring of the last two nodes.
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
				status, _, _ := l.try(i, "cluster", "status")
				return fmt.Errorf("n%d: it is %v: %s", i+1, m.GetState(), status)
			}
		}
		return nil
	})
}

func (l *leaving) count(i int, tenant string) (map[string]float64, error) {
	return l.ask(i, "-t", tenant, fmt.Sprintf("sum(count_over_time(m[2h] @ %d))", l.now/1000+120))
}

// all checks that a query on every remaining node returns all samples.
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

func storeIDOf(t *testing.T, c server.Config) []byte {
	t.Helper()
	id, err := datadir.StoreID(filepath.Join(c.DataDir, "store_id"))
	require.NoError(t, err)
	return id[:]
}

// streamed counts the series with the given replica label that the StoreAPI of node i
// returns.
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

// TestANodeThatLeavesTakesNothingWithIt removes a node that has the only replica of some series.
// The other nodes must return all samples, also after the node that received them by copying has
// restarted and after it has been removed too.
func TestANodeThatLeavesTakesNothingWithIt(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		l := beginLeaving(t, 5)
		const target = 3 // the node that is the copy target: the only other node in the ring of tenant "solo"
		require.Less(t, l.streamed(target, "solo", "n4"), 100)
		l.remove(false)
		l.gone()
		l.stop(l.last)
		l.all("a", "solo")
		require.Equal(t, 100, l.streamed(target, "solo", "n4"), "under the replica label of the target")
		l.stop(target)
		l.start(target)
		l.settle()
		l.all("solo")

		l.last--
		l.cli(0, "ring", "set", "single", "--nodes", "n1,n2,n3,n4", "--replication-factor", "1")
		l.remove(false)
		l.gone()
		l.stop(l.last)
		l.all("a", "solo")

		solo := filepath.Join(l.dir, "n[123]", "tenants", "solo.*")
		require.NotEmpty(t, matches(t, solo))
		l.cli(0, "tenant", "delete", "solo", "--now")
		testkit.Until(t, "the copied blocks are deleted", func() bool { return len(matches(t, solo)) == 0 })
	})
}

func matches(t *testing.T, pattern string) []string {
	t.Helper()
	found, err := filepath.Glob(pattern)
	require.NoError(t, err)
	return found
}

// TestARemovalSurvivesARestartAtEachStep restarts one of the nodes involved in a node's removal
// after each step of the removal.
func TestARemovalSurvivesARestartAtEachStep(t *testing.T) {
	t.Parallel()
	const leaver, target = ring.Store(4), ring.Store(3)
	steps := []func(*state.State) bool{
		func(*state.State) bool { return true },
		func(st *state.State) bool { return st.StoreUse(leaver).Slots == 0 },
		func(st *state.State) bool { return st.Store(leaver).GetEmptied() != 0 },
		func(st *state.State) bool {
			return slices.ContainsFunc(slices.Collect(st.Ring("single").Table.Spans()), func(s *ring.Span) bool { return s.Assigned(target) != 0 })
		},
	}
	for name, victim := range map[string]func(*leaving) int{
		"the leaving node": func(l *leaving) int { return l.last },
		"the target":       func(l *leaving) int { return l.last - 1 },
		"the leader":       (*leaving).leader,
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				l := beginLeaving(t, 4)
				l.remove(false)
				for i, done := range steps {
					testkit.Until(t, fmt.Sprintf("step %d is done", i), func() bool { return done(l.nodes[0].node.Cluster.State()) })
					node := victim(l)
					l.stop(node)
					<-time.After(time.Second)
					l.start(node)
				}
				l.gone()
				l.stop(l.last)
				l.all("a", "solo")
				l.settle()
				l.stop(1) // tenant "a" has three replicas again, so one node may stop
				testkit.Eventually(t, "a complete answer without n2", func() error {
					got, err := l.count(0, "a")
					if err == nil {
						require.Equal(t, map[string]float64{"{}": 300}, got)
					}
					return err
				})
			})
		})
	}
}

// leader waits for a leader, and returns its index.
func (l *leaving) leader() (i int) {
	l.t.Helper()
	testkit.Until(l.t, "there is a leader", func() bool {
		var st clusterstatus.Status
		out, _, _ := l.try(0, "cluster", "status", "-o", "json")
		_ = json.Unmarshal([]byte(out), &st)
		i = slices.IndexFunc(l.nodes, func(r *running) bool { return r.cfg.Name == st.Leader })
		return i >= 0
	})
	return i
}

// TestBlocksInTheBucketAreShippedOnce removes two nodes. The first uploads its blocks, so the nodes
// that copy its samples must not upload their copies. The second is removed with
// --bucket-is-enough: queries must report that some data is only in the bucket, and must be
// complete for tenants that have other replicas.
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
		uploaded := uploadedSamples(t, bucket)
		require.NotZero(t, uploaded)
		for _, n := range l.nodes[:l.last] {
			_, err := n.node.Bucket.Shipper.Sync(t.Context())
			require.NoError(t, err)
			require.Equal(t, uploaded, uploadedSamples(t, bucket), n.cfg.Name)
		}

		l.last--
		l.cli(0, "settings", "set", "history=off")
		l.cli(0, "ring", "set", "single", "--nodes", "n1,n4", "--replication-factor", "1")
		l.remove(true)
		l.gone()
		l.stop(l.last)
		own := l.nodes[0].node.Cluster.State().StoreByID(storeIDOf(t, l.nodes[l.last].cfg))
		require.True(t, own.GetInBucket())
		require.Zero(t, own.GetLost())
		l.lacks("solo", "n4 (its former store 4 is in the bucket only: ask the Store Gateway)")
		l.all("a")
		require.Greater(t, uploadedSamples(t, bucket), uploaded)

		l.cli(0, "settings", "set", "history=read")
		time.Sleep(time.Minute) // each node loads the new catalogue
		l.all("solo")
	})
}

// lacks waits until a query for the tenant fails as incomplete, with an error that
// contains the given text.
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

func readText(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(b)
}
