package ship

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/durable"
)

func (b eraseBed) pathOf(id ulid.ULID, name string) string {
	return filepath.Join(b.root, id.String(), name)
}

func (b eraseBed) mergeAll(n *Inventory) error {
	c := Compactor{newRewriter(b.bucket, b.t.TempDir())}
	return c.Compact(b.t.Context(), erasureOf(), n.Catalogue().Of("a"))
}

// sweepNow lists the bucket again, and sweeps it without a delay.
func (b eraseBed) sweepNow(n *Inventory) Swept {
	require.NoError(b.t, n.List(b.t.Context()))
	require.NoError(b.t, n.Count(b.t.Context()))
	p := &Purger{Bucket: b.bucket, Uploads: b.uploads, Inventory: n}
	s := Sweeper{Purger: p, Now: time.Now, IsWanted: func(*catalogue.Block) bool { return true }}
	return s.Sweep(b.t.Context())
}

func (b eraseBed) markLikeThanos(id ulid.ULID, details string) {
	require.NoError(b.t, durable.WriteJSON(b.pathOf(id, deletionMark), deletion{ID: id, Version: 1, Details: details, DeletionTime: 1}))
}

func (b eraseBed) flipChunkBit(id ulid.ULID) {
	data, err := os.ReadFile(b.pathOf(id, "chunks/000001"))
	require.NoError(b.t, err)
	data[20] ^= 1
	require.NoError(b.t, os.WriteFile(b.pathOf(id, "chunks/000001"), data, 0o600))
}

func TestBlocksThatThanosMarkedStayWithoutAGoodReplacement(t *testing.T) {
	block := secretBlock(t, false)
	for _, damage := range []string{indexName, metaName, "directory", "bit"} {
		t.Run(damage, func(t *testing.T) {
			b := newEraseBed(t)
			input := b.put(block)
			output := b.put(block, func(m *Meta) { m.Compaction.Sources = append(m.Compaction.Sources, input) })
			b.markLikeThanos(input, "source of compacted block")
			n := b.list()
			switch damage {
			case "bit":
				b.flipChunkBit(output)
			case "directory":
				require.NoError(t, os.RemoveAll(b.pathOf(output, "")))
			default:
				require.NoError(t, os.Remove(b.pathOf(output, damage)))
			}
			require.Zero(t, b.sweepNow(n).Deleted, "the only good copy is deleted")
		})
	}
}

func TestAnErasureThatNoSweepFinishesNeedsAnOperator(t *testing.T) {
	block := secretBlock(t, false)
	unrecorded := func(m *Meta) {
		m.ULID = ulid.MustNew(1, nil)
		m.Compaction.Sources = []ulid.ULID{m.ULID}
	}
	for _, left := range []string{"foreign upload", "foreign mark", "lost meta.json"} {
		t.Run(left, func(t *testing.T) {
			b := newEraseBed(t)
			n := b.list()
			switch left {
			case "foreign upload":
				require.NoError(t, os.Remove(b.pathOf(b.put(block, unrecorded), metaName)))
			case "foreign mark":
				b.markLikeThanos(b.put(block, unrecorded), "manual")
			default:
				id := b.put(block, func(m *Meta) { m.ULID = ulid.MustNew(1, nil) })
				n = b.list()
				require.NoError(t, os.Remove(b.pathOf(id, metaName)))
			}
			b.erase(secretDeletion)
			swept := b.sweepNow(n)
			got := b.erase(secretDeletion)
			require.True(t, got.Proves(secretDeletion) || len(swept.Failures) > 0 || got.Left[0].NeedsOperator(), "%+v", got.Left)
		})
	}
}

func TestAnErasureDoesNotCallTheOnlyGoodCopyDamaged(t *testing.T) {
	b := newEraseBed(t)
	good := b.put(secretBlock(t, false))
	b.erase(secretDeletion)
	b.flipChunkBit(b.onlyLive().ID)
	require.NoError(t, os.Remove(b.pathOf(good, deletionMark))) // as after a crash
	got, err := newEraser(b.bucket, t.TempDir()).Erase(t.Context(), erasureOf(secretDeletion))
	if err != nil {
		require.ErrorIs(t, err, ErrBadReplacement)
	}
	for _, left := range got.Left {
		require.False(t, left.ID == good && left.Reason == BlockDamaged)
	}
}

func TestACompactionKeepsTheOwnerAfterAnUploadRecordIsLost(t *testing.T) {
	b, block := newEraseBed(t), secretBlock(t, false)
	b.put(block)
	b.put(block)
	n := b.list()
	require.NoError(t, os.RemoveAll(filepath.Join(b.root, uploadsPrefix)))
	requireOwned := func(when string) {
		b.sweepNow(n)
		for _, listed := range n.Catalogue().Of("a") {
			require.EqualValues(t, 1, listed.Owner, when)
		}
	}
	requireOwned("before the compaction")
	require.NoError(t, b.mergeAll(n))
	requireOwned("after the compaction")
}

func TestAnErasureKeepsAnOperatorsNoCompactMark(t *testing.T) {
	b := newEraseBed(t)
	id := b.put(secretBlock(t, false))
	require.NoError(t, durable.WriteJSON(b.pathOf(id, noCompactMark), noCompaction{id, 1, "keep apart", 1, "manual"}))
	b.erase(secretDeletion)
	require.True(t, b.onlyLive().NoCompact)
}
