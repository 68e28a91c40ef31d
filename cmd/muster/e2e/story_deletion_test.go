package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// deletionBed starts three nodes with a filesystem bucket, which a test can make unavailable.
func deletionBed(t *testing.T) (b *bed, bucket string) {
	bucket = filepath.Join(t.TempDir(), "bucket")
	require.NoError(t, os.Mkdir(bucket, 0o700))
	return slottedBed(t, 3, 3, fewSlots, func(c *server.Config) {
		c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", bucket)
		c.Purge = server.PurgeConfig{Interval: 100 * time.Millisecond, RecheckInterval: time.Hour, RecheckFor: time.Hour}
	}), bucket
}

// cutAndShip makes every node compact a tenant's head into blocks, and waits until they are
// uploaded.
func (b *bed) cutAndShip(tenant string) {
	b.t.Helper()
	for i, n := range b.nodes {
		require.NoError(b.t, n.node.TSDB.Cut(b.t.Context(), b.keyOf(i, tenant)))
	}
	testkit.Eventually(b.t, "the blocks are in the bucket", func() error {
		for i, n := range b.nodes {
			if _, err := n.node.Bucket.Shipper.Sync(b.t.Context()); err != nil || n.node.Bucket.Shipper.Pending() > 0 {
				return fmt.Errorf("n%d: %d blocks are not: %w", i+1, n.node.Bucket.Shipper.Pending(), err)
			}
		}
		return nil
	})
}

// markedBlocks maps the ID of each block in a filesystem bucket to whether it has a deletion mark.
func markedBlocks(t *testing.T, bucket string) map[string]bool {
	t.Helper()
	out := map[string]bool{}
	for _, m := range bucketMetas(t, bucket) {
		_, err := os.Stat(filepath.Join(bucket, m.ULID.String(), "deletion-mark.json"))
		out[m.ULID.String()] = err == nil
	}
	return out
}

// foreignBlock adds a block to the bucket that looks as if Thanos Receive had uploaded it with the
// same external labels.
func foreignBlock(t *testing.T, bucket, tenant, replica string) string {
	t.Helper()
	id := ulid.Make()
	text, err := json.Marshal(map[string]any{
		"ulid": id, "version": 1, "stats": map[string]int{"numSamples": 1},
		"compaction": map[string]any{"level": 1, "sources": []ulid.ULID{id}},
		"thanos":     map[string]any{"labels": map[string]string{"tenant_id": tenant, "receive_replica": replica}, "source": "receive"},
	})
	require.NoError(t, err)
	require.NoError(t, os.MkdirAll(filepath.Join(bucket, id.String()), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(bucket, id.String(), "meta.json"), text, 0o600))
	return id.String()
}

// purged waits until all blocks of a deleted tenant are marked for deletion.
func (b *bed) purged(i int, tenant string) *clusterpb.Purge {
	b.t.Helper()
	testkit.Eventually(b.t, "the deleted tenant's blocks are marked", func() error {
		if p := b.nodes[i].node.Cluster.State().Purge(tenant); p.GetMarkedMs() == 0 {
			return fmt.Errorf("purge %v", p)
		}
		return nil
	})
	return b.nodes[i].node.Cluster.State().Purge(tenant)
}

// TestAnUndeletedTenantIsWhole checks that undeleting a tenant restores its settings and its
// samples in blocks and in memory, even after all nodes have restarted. While the tenant is
// deleted, writes and queries are refused.
func TestAnUndeletedTenantIsWhole(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, bucket := deletionBed(t)
		now := time.Now().UnixMilli()
		b.cli(0, "tenant", "create", "a", "--active-series", "5000")
		b.write(0, "a", batch("m", 50, now)...)
		b.cutAndShip("a")
		b.write(1, "a", batch("m", 50, now+1000)...)
		all := fmt.Sprintf("sum(count_over_time(m[1h] @ %d))", now/1000+20)
		b.query(0, "-t", "a", all)
		// A series is counted on its first replica, which may store it after the write is acknowledged.
		want := map[string]int{}
		for _, s := range batch("m", 50, now) {
			want[s.labels.String()] = 2
		}
		testkit.Eventually(t, "every replica has both writes", func() error { return b.checkThreeReplicas("a", want) })

		var answer struct {
			Series, Bytes int64
			Until         time.Time
		}
		require.NoError(t, json.Unmarshal([]byte(b.cli(1, "tenant", "delete", "a", "-o", "json")), &answer))
		require.EqualValues(t, 50, answer.Series, "each counts once")
		require.Positive(t, answer.Bytes)
		require.WithinRange(t, answer.Until, time.Now().Add(23*time.Hour), time.Now().Add(25*time.Hour))
		for i := range b.nodes {
			status, text := b.verdict(i, "a", snappy.Encode(nil, body(batch("m", 1, now+2000)...)))
			require.Equal(t, 403, status, text)
			b.noTenant(i, "a")
		}
		for i := range b.nodes {
			b.stop(i)
		}
		for i := range b.nodes {
			b.start(i)
		}
		b.settle()
		require.Contains(t, b.cli(2, "tenant", "list", "--deleted"), "a ")

		b.cli(2, "tenant", "undelete", "a")
		for i := range b.nodes {
			require.Equal(t, map[string]float64{"{}": 100}, b.query(i, "-t", "a", all), "n%d", i+1)
		}
		require.Contains(t, b.cli(0, "tenant", "show", "a"), `"active_series": 5000`)
		b.write(0, "a", batch("m", 50, now+2000)...)
		require.Equal(t, map[string]float64{"{}": 150}, b.query(1, "-t", "a", all))
		for id, marked := range markedBlocks(t, bucket) {
			require.False(t, marked, "block %s of a living tenant", id)
		}
		b.audit()
	})
}

// TestADeletedTenantLeavesTheBucket checks that a deleted tenant's blocks are marked for deletion,
// including blocks uploaded by a node that is gone, and that blocks with the same labels from
// another uploader are not marked.
func TestADeletedTenantLeavesTheBucket(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, bucket := deletionBed(t)
		now := time.Now().UnixMilli()
		b.write(0, "a", batch("m", 50, now)...)
		b.write(0, "b", batch("m", 50, now)...)
		require.NoError(t, b.nodes[2].node.TSDB.Cut(t.Context(), b.keyOf(2, "a")))
		testkit.Eventually(b.t, "n3 uploads the block", func() error {
			if n, err := b.nodes[2].node.Bucket.Shipper.Sync(t.Context()); n == 0 {
				return fmt.Errorf("nothing was uploaded: %w", err)
			}
			return nil
		})
		b.cutAndShip("a")
		ours := markedBlocks(t, bucket)
		require.Len(t, ours, 1)
		b.cutAndShip("b")
		foreign := foreignBlock(t, bucket, "a", "n1")
		dead := b.keyOf(0, "a")
		// n3 is lost along with its disk, which held the record of its uploads.
		b.stop(2)
		require.NoError(t, os.RemoveAll(b.nodes[2].cfg.DataDir))

		b.cli(0, "tenant", "delete", "a", "--now")
		require.NoDirExists(t, filepath.Join(b.nodes[2].cfg.DataDir, "tenants", dead.String()))
		p := b.purged(0, "a")
		require.EqualValues(t, 1, p.GetMarked())
		require.Len(t, p.GetOthers(), 1)
		require.Equal(t, "n1", p.GetOthers()[0].GetReplica())
		for id, marked := range markedBlocks(t, bucket) {
			_, own := ours[id]
			require.Equal(t, own, marked, "block %s", id)
		}
		testkit.Eventually(b.t, "the disks are free", func() error {
			for i := range 2 {
				if _, err := os.Stat(b.nodes[i].node.TSDB.Path(dead)); !errors.Is(err, os.ErrNotExist) {
					return fmt.Errorf("n%d has it: %w", i+1, err)
				}
			}
			return nil
		})
		require.Contains(t, b.cli(1, "tenant", "list", "--deleted"), "n1: 1")

		b.cli(0, "tenant", "delete", "a", "--now", "--replicas", "n1")
		testkit.Eventually(b.t, "the block is marked by an operator's word", func() error {
			if !markedBlocks(t, bucket)[foreign] {
				return errors.New("it is not")
			}
			return nil
		})
	})
}

// TestANewTenantHasNothingOfADeletedOne recreates a tenant while the deleted one can still be
// restored and the bucket is unavailable. The new tenant is empty, and uploads nothing until the
// old blocks are marked for deletion, which happens after all nodes have restarted.
func TestANewTenantHasNothingOfADeletedOne(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, bucket := deletionBed(t)
		now := time.Now().UnixMilli()
		b.write(0, "a", batch("m", 50, now)...)
		b.cutAndShip("a")
		old := markedBlocks(t, bucket)
		b.cli(0, "tenant", "delete", "a")
		away := bucket + ".away"
		require.NoError(t, os.Rename(bucket, away))
		require.NoError(t, os.WriteFile(bucket, nil, 0o600)) // a file at the bucket's path makes the bucket unavailable

		out, msg, code := b.try(1, "tenant", "create", "a")
		require.Zero(t, code, msg)
		require.Contains(t, out, "created tenant a at revision")
		require.Contains(t, msg, "was restorable until")
		_, _, code = b.try(1, "tenant", "undelete", "a")
		require.NotZero(t, code)
		b.write(1, "a", batch("m", 50, now+1000)...)
		count := fmt.Sprintf("sum(count_over_time(m[1h] @ %d))", now/1000+20)
		for i := range b.nodes {
			require.Equal(t, map[string]float64{"{}": 50}, b.query(i, "-t", "a", count), "n%d", i+1)
			require.NoError(t, b.nodes[i].node.TSDB.Cut(t.Context(), b.keyOf(i, "a")))
		}
		testkit.Eventually(b.t, "the cluster says why the blocks are not marked", func() error {
			if p := b.nodes[0].node.Cluster.State().Purge("a"); p.GetProblem() == "" || p.GetMarkedMs() != 0 {
				return fmt.Errorf("purge %v", p)
			}
			return nil
		})
		for i := range b.nodes {
			b.stop(i)
		}
		require.NoError(t, os.Remove(bucket))
		require.NoError(t, os.Rename(away, bucket))
		for i := range b.nodes {
			b.start(i)
		}
		b.purged(0, "a")
		require.Equal(t, len(old), len(markedBlocks(t, bucket)), "the new tenant has shipped before the old blocks were marked")
		b.cutAndShip("a")
		blocks := markedBlocks(t, bucket)
		require.Greater(t, len(blocks), len(old))
		for id, marked := range blocks {
			_, was := old[id]
			require.Equal(t, was, marked, "block %s", id)
		}
	})
}

// TestTheDelayEndsByItself checks that the leader deletes a tenant permanently when deletion_delay
// has passed.
func TestTheDelayEndsByItself(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b, bucket := deletionBed(t)
		b.write(0, "a", batch("m", 20, time.Now().UnixMilli())...)
		b.cutAndShip("a")
		b.cli(0, "settings", "set", "deletion_delay=1s")
		dead := b.keyOf(0, "a")
		b.cli(0, "tenant", "delete", "a")
		b.purged(0, "a")
		for id, marked := range markedBlocks(t, bucket) {
			require.True(t, marked, "block %s", id)
		}
		b.gone(t, dead, time.Now().UnixMilli())
	})
}

// TestADeletedTenantSurvivesTheNodeThatHadIt removes the node that has the only replica of some
// series of a deleted tenant. The series must be copied, and be available after an undelete.
func TestADeletedTenantSurvivesTheNodeThatHadIt(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		l := beginLeaving(t, 5)
		require.NotZero(t, l.streamed(l.last, "solo", "n5"))
		l.cli(0, "tenant", "delete", "solo")
		l.remove(false)
		l.gone()
		l.stop(l.last)
		l.cli(0, "tenant", "undelete", "solo")
		l.all("solo")
	})
}
