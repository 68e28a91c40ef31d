package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// freeze blocks node i from applying control state changes after the next one, as if its process
// were suspended. Calling the returned function unblocks it.
func (b *bed) freeze(i int) (thaw func()) {
	b.t.Helper()
	gate, seen := make(chan struct{}), atomic.Bool{}
	b.nodes[i].node.Cluster.OnChange(func(consensus.Change) {
		if seen.Swap(true) { // the first callback delivers the current control state and must not block
			<-gate
		}
	})
	thaw = sync.OnceFunc(func() { close(gate) })
	b.t.Cleanup(thaw)
	b.change(0, &clusterpb.Command{Change: &clusterpb.Command_PutTenant{PutTenant: &clusterpb.PutTenant{Id: "dummy"}}})
	testkit.Eventually(b.t, "the frozen node knows of the next change", func() error {
		if b.nodes[i].node.Cluster.State().Tenant("dummy") == nil {
			return errors.New("it does not")
		}
		return nil
	})
	return thaw
}

// change proposes a control state change through node i, and retries until it is
// applied.
func (b *bed) change(i int, cmd *clusterpb.Command) {
	b.t.Helper()
	id := ulid.Make() // a fixed request ID makes retries idempotent if a response is lost
	cmd.RequestId = id[:]
	testkit.Eventually(b.t, "a change", func() error {
		ctx, cancel := context.WithTimeout(b.t.Context(), 2*time.Second)
		defer cancel()
		answer, err := b.nodes[i].node.Cluster.Propose(ctx, cmd)
		if err == nil && answer.GetRefusal() != nil {
			err = errors.New(answer.GetRefusal().GetMessage())
		}
		return err
	})
}

func (b *bed) deleteTenant(i int, id string) {
	b.t.Helper()
	b.change(i, &clusterpb.Command{Change: &clusterpb.Command_DeleteTenant{DeleteTenant: &clusterpb.DeleteTenant{Id: id, Now: true}}})
}

// keyOf returns the TSDB key of the tenant that currently has the given ID, according to node i.
func (b *bed) keyOf(i int, id string) tsdb.Key {
	return tsdb.Key{Tenant: id, Incarnation: b.nodes[i].node.Cluster.State().Tenant(id).GetIncarnation()}
}

// gone waits until no running node has the deleted tenant's directory, and checks that a
// new tenant of that name is empty.
func (b *bed) gone(t *testing.T, dead tsdb.Key, now int64) {
	t.Helper()
	testkit.Eventually(b.t, "every directory of the dead tenant is gone", func() error {
		for i, r := range b.nodes {
			if r.node == nil {
				continue
			}
			if _, err := os.Stat(r.node.TSDB.Path(dead)); !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("n%d: %s is there: %w", i+1, r.node.TSDB.Path(dead), err)
			}
		}
		return nil
	})
	b.settle()
	require.NotContains(t, b.cli(0, "tenant", "list"), dead.Tenant+" ")
	b.cli(0, "tenant", "create", dead.Tenant)
	for i, r := range b.nodes {
		if r.node != nil {
			require.Empty(t, b.query(i, "-t", dead.Tenant, fmt.Sprintf(`count_over_time(m[1h] @ %d)`, now/1000+20)), "n%d", i+1)
		}
	}
}

// refusedUntilKnown writes through node i until the node has learned of the tenant's deletion. None
// of the writes may be acknowledged.
func (b *bed) refusedUntilKnown(t *testing.T, i int, tenant string, now int64) {
	t.Helper()
	round := int64(0)
	testkit.Eventually(b.t, "n"+fmt.Sprint(i+1)+" knows of the deletion", func() error {
		round++
		status, text := b.post(i, tenant, snappy.Encode(nil, body(batch("m", 20, now+round)...)))
		require.NotEqual(t, 2, status/100, "a write of a deleted tenant was acknowledged")
		if status != 403 {
			return fmt.Errorf("%d %s", status, text)
		}
		return nil
	})
}

// TestALateShareBringsNoDeletedTenantBack writes through a node that does not know that
// the tenant was deleted. The replicas must not recreate the tenant.
func TestALateShareBringsNoDeletedTenantBack(t *testing.T) {
	t.Parallel()
	onCluster(t, func(t *testing.T, b *bed) {
		now := time.Now().UnixMilli()
		b.write(0, "a", batch("m", 50, now)...)
		dead := b.keyOf(0, "a")
		last := len(b.nodes) - 1
		thaw := b.freeze(last)
		b.deleteTenant(0, "a")
		status, text := b.post(last, "a", snappy.Encode(nil, body(batch("m", 50, now+1)...)))
		require.Equal(t, 503, status, text)
		for i := range last {
			_, err := os.Stat(b.nodes[i].node.TSDB.Path(dead))
			require.ErrorIs(t, err, fs.ErrNotExist, "a late share made n%d's directory anew", i+1)
		}
		thaw()
		b.refusedUntilKnown(t, last, "a", now+100)
		b.gone(t, dead, now)
	})
}

// TestANodeThatSleptBringsNoDeletedTenantBack stops a node that holds samples of a tenant, deletes
// the tenant, and writes through the node as soon as it has restarted.
func TestANodeThatSleptBringsNoDeletedTenantBack(t *testing.T) {
	t.Parallel()
	onCluster(t, func(t *testing.T, b *bed) {
		now := time.Now().UnixMilli()
		b.write(0, "a", batch("m", 50, now)...)
		dead := b.keyOf(0, "a")
		last := len(b.nodes) - 1
		b.stop(last)
		b.deleteTenant(0, "a")
		b.start(last)
		b.refusedUntilKnown(t, last, "a", now+100)
		b.gone(t, dead, now)
	})
}

// TestARestartWithoutALeaderBringsNoDeletedTenantBack starts a single node whose deleted
// tenant's directory is still there, as after a crash.
func TestARestartWithoutALeaderBringsNoDeletedTenantBack(t *testing.T) {
	t.Parallel()
	onCluster(t, func(t *testing.T, b *bed) {
		now := time.Now().UnixMilli()
		b.write(0, "a", batch("m", 50, now)...)
		dead := b.keyOf(0, "a")
		last := len(b.nodes) - 1
		dir := b.nodes[last].node.TSDB.Path(dead)
		kept := filepath.Join(b.dir, "kept")
		testkit.Eventually(b.t, "its directory is copied while it is in use", func() error {
			return errors.Join(os.RemoveAll(kept), os.CopyFS(kept, os.DirFS(dir)))
		})
		b.cli(0, "tenant", "delete", "a", "--now")
		for i := range b.nodes {
			b.stop(i)
		}
		require.NoError(t, os.RemoveAll(dir))
		require.NoError(t, os.Rename(kept, dir))
		b.start(last)
		status, text := b.post(last, "a", snappy.Encode(nil, body(batch("m", 50, now+1)...)))
		require.Equal(t, 503, status, text) // the sender must retry, because the tenant may have been recreated while this node had no leader
		require.Contains(t, text, "tenant a was deleted, but")
		testkit.Eventually(b.t, "it is ready without a leader", b.nodes[last].node.Ready.Err)
		require.NotContains(t, b.nodes[last].node.TSDB.Keys(), dead, "it is not opened")
		require.DirExists(t, dir, "nothing is removed before a leader has confirmed what is over")
		for i := range last {
			b.start(i)
		}
		b.gone(t, dead, now)
	})
}

// tenantLabelOf returns the tenant_id external label in a block's meta.json.
func tenantLabelOf(t *testing.T, raw []byte) string {
	t.Helper()
	var m struct {
		Thanos struct{ Labels map[string]string }
	}
	require.NoError(t, json.Unmarshal(raw, &m))
	return m.Thanos.Labels["tenant_id"]
}

// TestTheShipperBringsNoDeletedTenantBack gives a node a block that is not yet uploaded, and
// deletes the block's tenant. The node must not upload the block based on stale control state,
// either after a restart or after being suspended.
func TestTheShipperBringsNoDeletedTenantBack(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots) // with three nodes and three replicas, each node has all series
		bucket := t.TempDir()
		now := time.Now().UnixMilli()
		for _, tenant := range []string{"a", "b", "lives"} {
			b.write(0, tenant, batch("m", 50, now)...)
		}
		last := len(b.nodes) - 1
		dead := []tsdb.Key{b.keyOf(0, "a"), b.keyOf(0, "b")}
		for _, key := range append(dead, b.keyOf(0, "lives")) {
			require.NoError(t, b.nodes[last].node.TSDB.Cut(t.Context(), key))
		}
		shipped := func() (tenants map[string]bool) {
			tenants = map[string]bool{}
			metas, err := filepath.Glob(filepath.Join(bucket, "*", "meta.json"))
			require.NoError(t, err)
			for _, m := range metas {
				raw, err := os.ReadFile(m)
				require.NoError(t, err)
				tenants[tenantLabelOf(t, raw)] = true
			}
			return tenants
		}
		b.stop(last)
		b.deleteTenant(0, "a")
		for i := range last {
			b.stop(i)
		}
		b.nodes[last].cfg.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		b.start(last)
		testkit.Eventually(b.t, "it is ready without a leader", b.nodes[last].node.Ready.Err)
		require.Contains(t, b.nodes[last].node.TSDB.Keys(), dead[0], "it does not know better yet")
		_, err := b.nodes[last].node.Bucket.Shipper.Sync(t.Context())
		require.NoError(t, err)
		require.Empty(t, shipped())

		// Now suspend the node after a leader has confirmed its state, and delete one of its
		// tenants in the meantime.
		for i := range last {
			b.start(i)
		}
		b.settle()
		testkit.Eventually(b.t, "its state is confirmed", func() error {
			if !b.nodes[last].node.StateConfirmed.Load() {
				return errors.New("not yet")
			}
			return nil
		})
		thaw := b.freeze(last)
		b.deleteTenant(0, "b")
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		_, err = b.nodes[last].node.Bucket.Shipper.Sync(ctx)
		cancel()
		require.Error(t, err)
		require.NotContains(t, shipped(), "b")
		thaw()
		for _, key := range dead {
			b.gone(t, key, now)
		}
		testkit.Eventually(b.t, "what lives is shipped", func() error {
			if _, err := b.nodes[last].node.Bucket.Shipper.Sync(t.Context()); err != nil || !shipped()["lives"] {
				return fmt.Errorf("not in the bucket yet: %w", err)
			}
			return nil
		})
		require.Equal(t, map[string]bool{"lives": true}, shipped())
	})
}
