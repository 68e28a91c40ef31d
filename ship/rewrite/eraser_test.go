package rewrite_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/listing"
	"github.com/muster-metrics/muster/ship/rewrite"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/ship/shiptest/jobtest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

func TestARewrittenBlockKeepsItsPlaceInTheCatalogue(t *testing.T) {
	block, gap := shiptest.SecretBlock(t, false), shiptest.DeletionOf(2, "__name__", "up", 30_000, 90_000)
	for _, end := range []string{"retention", "purge", "deletion"} {
		b := jobtest.NewEraseBed(t)
		b.Put(block)
		want := b.OnlyLive()
		require.True(t, want.Imported && want.ExactNames && want.Owner == 1)
		for _, d := range []layout.Deletion{shiptest.SecretDeletion, gap} {
			got := b.Erase(d)
			require.Equal(t, 1, got.Rewritten)
			require.False(t, got.Proves(d), "the marked original exists")
			is := b.OnlyLive()
			want.ID, want.Bytes, want.UploadedMs, want.ModifiedMs, want.Sources, want.Compacted = is.ID, is.Bytes, is.UploadedMs, is.ModifiedMs, want.Sources+1, true
			require.Less(t, is.Samples, want.Samples)
			want.Samples = is.Samples
			require.NotEqual(t, want.Values, is.Values)
			want.Content = catalogue.Content{Fingerprint: is.Fingerprint, Values: is.Values, Filtered: d.Final}
			require.Equal(t, want, is)
		}
		b.RequireErased(shiptest.Samples-3, shiptest.SecretDeletion, gap)
		p, all := &listing.Purger{Bucket: b.Bucket, Uploads: b.Uploads, Inventory: b.List()}, shiptest.DeletionOf(3, "__name__", ".+", 0, 2*shiptest.Hour)
		var err error
		switch end {
		case "retention":
			_, err = p.ApplyRetention(t.Context(), listing.Retention{Tenant: "a", Incarnation: 1, Limit: func(time.Time) int64 { return 3 * shiptest.Hour }})
		case "purge":
			_, err = p.Mark(t.Context(), listing.Purge{Tenant: "a", Through: 1}, nil)
		default:
			require.Zero(t, b.Erase(all).Rewritten)
		}
		require.NoError(t, err)
		b.RequireErased(0, all)
	}
}

func TestUnusedSymbolsAreErased(t *testing.T) {
	b := jobtest.NewEraseBed(t)
	b.Put(shiptest.SecretBlock(t, true))
	require.Empty(t, b.Erase(shiptest.DeletionOf(1, "password", "other.*", 0, shiptest.Hour)).Left)
	later := shiptest.DeletionOf(1, "password", "hun.*", 100*shiptest.Hour, 101*shiptest.Hour)
	require.Equal(t, 1, b.Erase(later).Rewritten)
	b.RequireErased(shiptest.Samples, later)
}

func TestBlocksThatCannotBeRewrittenAreReported(t *testing.T) {
	block, unrelated := shiptest.SecretBlock(t, false), shiptest.DeletionOf(2, "job", "x", 100*shiptest.Hour, 101*shiptest.Hour)
	for _, c := range []struct {
		want          rewrite.Obstacle
		change        func(*layout.Meta)
		spoil, remove string
	}{
		{want: rewrite.BlockDownsampled, change: func(m *layout.Meta) { m.Thanos.Downsample.Resolution = 300_000 }},
		{want: rewrite.BlockForeign, change: func(m *layout.Meta) { m.Compaction.Sources = append(m.Compaction.Sources, ulid.Make()) }},
		{want: rewrite.BlockDamaged, change: func(m *layout.Meta) { m.Stats.NumSamples++ }},
		{want: rewrite.BlockDamaged, spoil: layout.MetaName},
		{want: rewrite.BlockDamaged, spoil: layout.IndexName},
		{want: rewrite.BlockDamaged, spoil: "chunks/000001"},
		{want: rewrite.BlockDamaged, remove: layout.IndexName},
		{want: rewrite.BlockIncomplete, remove: layout.MetaName},
	} {
		b := jobtest.NewEraseBed(t)
		switch {
		case c.spoil != "":
			require.NoError(t, durable.WriteJSON(filepath.Join(b.Root, b.Put(block).String(), c.spoil), "spoiled"))
		case c.remove != "":
			require.NoError(t, os.Remove(filepath.Join(b.Root, b.Put(block).String(), c.remove)))
		default:
			b.Put(block, c.change)
		}
		before := b.Bucket.Count("")
		got := b.Erase(shiptest.SecretDeletion, unrelated)
		require.Len(t, got.Left, 1, "%+v", c)
		require.Equal(t, c.want, got.Left[0].Reason, "%+v", c)
		require.True(t, !got.Proves(shiptest.SecretDeletion) && got.Proves(unrelated), "%+v", c)
		require.Equal(t, before, b.Bucket.Count(""))
	}
}

func TestAnAmbiguousSeriesIsErasedOnlyIfBothFormsAreDeleted(t *testing.T) {
	b, dir := jobtest.NewEraseBed(t), t.TempDir()
	id := shiptest.WriteSeries(t, dir, 0, []labels.Labels{labels.FromStrings("__name__", "up", "exported_tenant_id", shiptest.Secret)}, func(int, int) float64 { return 1 })
	block, err := blockdir.Read(shiptest.OnlyBlock(t, dir), id)
	require.NoError(t, err)
	b.Put(block, func(m *layout.Meta) { m.Compaction.Sources[0], m.Thanos.Labels["receive_replica"] = id, "c" })
	both := []layout.Deletion{shiptest.DeletionOf(1, "tenant_id", ".+", 0, 2*shiptest.Hour), shiptest.DeletionOf(2, "exported_tenant_id", ".+", 0, 3*shiptest.Hour)}
	for _, d := range both {
		require.Equal(t, rewrite.BlockAmbiguous, b.Erase(d).Left[0].Reason)
	}
	b.Erase(both...)
	b.RequireErased(0, both...)
}

func TestTheEraserLeavesBlocksThatItMustNotChange(t *testing.T) {
	b := jobtest.NewEraseBed(t)
	id := b.Put(shiptest.SecretBlock(t, false))
	for name, c := range map[string]struct {
		change func(*rewrite.Eraser, *rewrite.Erasure)
		fails  bool
	}{
		"dry run":      {func(e *rewrite.Eraser, _ *rewrite.Erasure) { e.DryRun = true }, false},
		"pending":      {func(_ *rewrite.Eraser, of *rewrite.Erasure) { of.Deletions[0].Final = 0 }, false},
		"other tenant": {func(_ *rewrite.Eraser, of *rewrite.Erasure) { of.Target.Tenant, of.Deletions[0].NodesErasedMs = "b", 0 }, false},
		"former tenant": {func(_ *rewrite.Eraser, of *rewrite.Erasure) {
			of.Target.Incarnation = 2
			of.NotBeforeMs = 1
			of.Deletions[0].NodesErasedMs = 0
		}, false},
		"other bucket": {func(_ *rewrite.Eraser, of *rewrite.Erasure) { of.Bucket = "other" }, true},
		"unconfirmed": {func(e *rewrite.Eraser, _ *rewrite.Erasure) {
			e.Confirm = func(context.Context, rewrite.Erasure) error { return os.ErrInvalid }
		}, true},
	} {
		e, of := jobtest.NewEraser(b.Bucket, t.TempDir()), jobtest.ErasureOf(shiptest.SecretDeletion)
		c.change(e, &of)
		got, err := e.Erase(t.Context(), of)
		require.Equal(t, c.fails, err != nil, name)
		require.True(t, c.fails || !got.Proves(of.Deletions[0]), name)
		require.Equal(t, id, b.OnlyLive().ID, name)
	}
}

func TestAConcurrentCompactionIsErasedToo(t *testing.T) {
	block := shiptest.SecretBlock(t, false)
	for _, at := range []string{layout.IndexName, "000001", layout.DeletionMark} {
		b := jobtest.NewEraseBed(t)
		id := b.Put(block)
		b.Bucket.Refuse = func(_, name string) error {
			if filepath.Base(name) != at {
				return nil
			}
			b.Bucket.Refuse = nil
			b.Put(block, func(m *layout.Meta) { m.Compaction.Sources = append(m.Compaction.Sources, id) })
			return os.RemoveAll(filepath.Join(b.Root, id.String()))
		}
		require.False(t, b.Erase(shiptest.SecretDeletion).Proves(shiptest.SecretDeletion), at)
		require.Equal(t, shiptest.Samples, shiptest.ReadableSamples(t, b.Root, b.OnlyLive().ID), at)
	}
}

// eraserEnv makes the test binary erase SecretDeletion, and kill itself. It lists the bucket, a scratch
// directory and the number of the fatal step.
const eraserEnv = "MUSTER_ERASER_CHILD"

func eraserMain() {
	args, steps := strings.Split(os.Getenv(eraserEnv), "\n"), 0
	reach := func(string) {
		if steps++; fmt.Sprint(steps) == args[2] {
			_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
			select {}
		}
	}
	bkt, err := bucket.Open([]byte("type: FILESYSTEM\nconfig:\n  directory: "+args[0]), nil, nil)
	if err == nil {
		e := jobtest.NewEraser(shiptest.SteppingBucket{Bucket: bkt, Reach: reach}, args[1])
		e.Confirm = func(context.Context, rewrite.Erasure) error { reach("confirm"); return nil }
		_, err = e.Erase(context.Background(), jobtest.ErasureOf(shiptest.SecretDeletion))
	}
	if err != nil {
		panic(err)
	}
}

func TestAnEraserThatIsKilledAtAnyStepLosesNothing(t *testing.T) {
	testkit.Long(t)
	exe, err := os.Executable()
	require.NoError(t, err)
	block := shiptest.SecretBlock(t, false)
	for step := 1; ; step++ {
		b := jobtest.NewEraseBed(t)
		original := b.Put(block)
		cmd := exec.CommandContext(t.Context(), exe)
		cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s\n%s\n%d", eraserEnv, b.Root, t.TempDir(), step))
		out, err := cmd.CombinedOutput()
		if err == nil {
			require.Equal(t, 2+2*8, step-1, "two confirmations, and the middle and end of eight uploads")
			return
		}
		require.EqualError(t, err, "signal: killed", "%s", out)
		live, want := b.OnlyLive(), shiptest.Samples
		if live.ID == original {
			want = 2 * shiptest.Samples
		}
		require.Equal(t, want, shiptest.ReadableSamples(t, b.Root, live.ID), "step %d", step)
		require.EqualValues(t, 1, live.Owner)
		require.False(t, b.Erase(shiptest.SecretDeletion).Proves(shiptest.SecretDeletion))
		b.RequireErased(shiptest.Samples, shiptest.SecretDeletion)
	}
}
