package ship

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/exported"
)

func erasureOf(all ...Deletion) Erasure {
	return Erasure{Target: importTarget, Bucket: "b", Deletions: all}
}

func newEraser(bkt objstore.Bucket, dir string) *Eraser {
	return &Eraser{Rewriter: newRewriter(bkt, dir)}
}

func newRewriter(bkt objstore.Bucket, dir string) Rewriter {
	return Rewriter{Bucket: bkt, Dir: dir, Confirm: func(context.Context, Erasure) error { return nil }, Notef: func(string, ...any) {}}
}

// eraseBed is a bucket with blocks of importTarget.
type eraseBed struct {
	*bed
	t       *testing.T
	uploads *Uploads
}

func newEraseBed(t *testing.T) eraseBed {
	b := newBed(t)
	require.NoError(t, b.bucket.Upload(t.Context(), identityPrefix+"b"+markerSuffix, strings.NewReader(markerText)))
	return eraseBed{b, t, &Uploads{Bucket: b.bucket, Store: "s" + importInfix, Cluster: func() string { return "c" }}}
}

func secretBlock(t *testing.T, asSymbol bool) blockdir.Block {
	dir := t.TempDir()
	writeSecret(t, dir, asSymbol)
	block, err := blockdir.Read(onlyBlock(t, dir), blocksOf(t, dir)[0])
	require.NoError(t, err)
	return block
}

// put records and uploads a block without a replica label, so that only the record shows its owner.
func (b eraseBed) put(block blockdir.Block, changes ...func(*Meta)) ulid.ULID {
	time.Sleep(time.Millisecond)
	m, err := metaOf(block, catalogue.WithForm(ulid.Make(), exported.Marked), labels.FromStrings("tenant_id", "a"), time.Now())
	require.NoError(b.t, err)
	require.NoError(b.t, b.uploads.Note(b.t.Context(), importTarget.Source(), m.Compaction.Sources, nil))
	for _, change := range changes {
		change(&m)
	}
	_, err = upload(b.t.Context(), b.bucket.Bucket, filesIn(block.Dir), m, func(*Meta) error { return nil })
	require.NoError(b.t, err)
	return m.ULID
}

func (b eraseBed) erase(all ...Deletion) Erased {
	dir := b.t.TempDir()
	got, err := newEraser(b.bucket, dir).Erase(b.t.Context(), erasureOf(all...))
	require.NoError(b.t, err)
	require.NoError(b.t, os.Remove(dir), "the directory is empty")
	return got
}

func (b eraseBed) list() *Inventory {
	n := &Inventory{Bucket: b.bucket, Uploads: b.uploads, Header: catalogue.Header{Labels: importTarget.Labels}}
	require.NoError(b.t, errors.Join(n.List(b.t.Context()), n.Count(b.t.Context())))
	return n
}

func (b eraseBed) onlyLive() catalogue.Block {
	live := slices.DeleteFunc(b.list().Catalogue().Of("a"), func(b catalogue.Block) bool { return !b.IsLive() })
	require.Len(b.t, live, 1)
	return live[0]
}

// requireErased removes the marked blocks like a Compactor, and checks that the next run proves the erasure.
func (b eraseBed) requireErased(kept int, all ...Deletion) {
	marks, _ := filepath.Glob(filepath.Join(b.root, "*", deletionMark))
	for _, mark := range marks {
		require.FileExists(b.t, filepath.Join(filepath.Dir(mark), noCompactMark))
		require.NoError(b.t, os.RemoveAll(filepath.Dir(mark)))
	}
	got := b.erase(all...)
	require.Equal(b.t, Erased{Left: []LeftBlock{}}, got)
	require.True(b.t, got.Proves(all[0]))
	require.False(b.t, hasSecret(b.t, b.root))
	require.Equal(b.t, kept, samplesIn(b.t, b.root))
}

func TestARewrittenBlockKeepsItsPlaceInTheCatalogue(t *testing.T) {
	block, gap := secretBlock(t, false), deletionOf(2, "__name__", "up", 30_000, 90_000)
	for _, end := range []string{"retention", "purge", "deletion"} {
		b := newEraseBed(t)
		b.put(block)
		want := b.onlyLive()
		require.True(t, want.Imported && want.ExactNames && want.Owner == 1)
		for _, d := range []Deletion{secretDeletion, gap} {
			got := b.erase(d)
			require.Equal(t, 1, got.Rewritten)
			require.False(t, got.Proves(d), "the marked original exists")
			is := b.onlyLive()
			want.ID, want.Bytes, want.UploadedMs, want.ModifiedMs, want.Sources, want.Compacted = is.ID, is.Bytes, is.UploadedMs, is.ModifiedMs, want.Sources+1, true
			require.Less(t, is.Samples, want.Samples)
			want.Samples = is.Samples
			require.NotEqual(t, want.Values, is.Values)
			want.Content = catalogue.Content{Fingerprint: is.Fingerprint, Values: is.Values, Filtered: d.Final}
			require.Equal(t, want, is)
		}
		b.requireErased(samples-3, secretDeletion, gap)
		p, all := &Purger{Bucket: b.bucket, Uploads: b.uploads, Inventory: b.list()}, deletionOf(3, "__name__", ".+", 0, 2*hour)
		var err error
		switch end {
		case "retention":
			_, err = p.Expire(t.Context(), Expiry{"a", 1, func(time.Time) int64 { return 3 * hour }})
		case "purge":
			_, err = p.Mark(t.Context(), Purge{Tenant: "a", Through: 1}, nil)
		default:
			require.Zero(t, b.erase(all).Rewritten)
		}
		require.NoError(t, err)
		b.requireErased(0, all)
	}
}

func TestUnusedSymbolsAreErased(t *testing.T) {
	b := newEraseBed(t)
	b.put(secretBlock(t, true))
	require.Empty(t, b.erase(deletionOf(1, "password", "other.*", 0, hour)).Left)
	later := deletionOf(1, "password", "hun.*", 100*hour, 101*hour)
	require.Equal(t, 1, b.erase(later).Rewritten)
	b.requireErased(samples, later)
}

func TestBlocksThatCannotBeRewrittenAreReported(t *testing.T) {
	block, unrelated := secretBlock(t, false), deletionOf(2, "job", "x", 100*hour, 101*hour)
	for _, c := range []struct {
		want          Obstacle
		change        func(*Meta)
		spoil, remove string
	}{
		{want: BlockDownsampled, change: func(m *Meta) { m.Thanos.Downsample.Resolution = 300_000 }},
		{want: BlockForeign, change: func(m *Meta) { m.Compaction.Sources = append(m.Compaction.Sources, ulid.Make()) }},
		{want: BlockDamaged, change: func(m *Meta) { m.Stats.NumSamples++ }},
		{want: BlockDamaged, spoil: metaName},
		{want: BlockDamaged, spoil: indexName},
		{want: BlockDamaged, spoil: "chunks/000001"},
		{want: BlockDamaged, remove: indexName},
		{want: BlockIncomplete, remove: metaName},
	} {
		b := newEraseBed(t)
		switch {
		case c.spoil != "":
			require.NoError(t, durable.WriteJSON(filepath.Join(b.root, b.put(block).String(), c.spoil), "spoiled"))
		case c.remove != "":
			require.NoError(t, os.Remove(filepath.Join(b.root, b.put(block).String(), c.remove)))
		default:
			b.put(block, c.change)
		}
		before := b.bucket.count("")
		got := b.erase(secretDeletion, unrelated)
		require.Len(t, got.Left, 1, "%+v", c)
		require.Equal(t, c.want, got.Left[0].Reason, "%+v", c)
		require.True(t, !got.Proves(secretDeletion) && got.Proves(unrelated), "%+v", c)
		require.Equal(t, before, b.bucket.count(""))
	}
}

func TestAnAmbiguousSeriesIsErasedOnlyIfBothFormsAreDeleted(t *testing.T) {
	b, dir := newEraseBed(t), t.TempDir()
	id := writeSeries(t, dir, 0, []labels.Labels{labels.FromStrings("__name__", "up", "exported_tenant_id", secret)}, func(int, int) float64 { return 1 })
	block, err := blockdir.Read(onlyBlock(t, dir), id)
	require.NoError(t, err)
	b.put(block, func(m *Meta) { m.Compaction.Sources[0], m.Thanos.Labels["receive_replica"] = id, "c" })
	both := []Deletion{deletionOf(1, "tenant_id", ".+", 0, 2*hour), deletionOf(2, "exported_tenant_id", ".+", 0, 3*hour)}
	for _, d := range both {
		require.Equal(t, BlockAmbiguous, b.erase(d).Left[0].Reason)
	}
	b.erase(both...)
	b.requireErased(0, both...)
}

func TestTheEraserLeavesBlocksThatItMustNotChange(t *testing.T) {
	b := newEraseBed(t)
	id := b.put(secretBlock(t, false))
	for name, c := range map[string]struct {
		change func(*Eraser, *Erasure)
		fails  bool
	}{
		"dry run":      {func(e *Eraser, _ *Erasure) { e.DryRun = true }, false},
		"pending":      {func(_ *Eraser, of *Erasure) { of.Deletions[0].Final = 0 }, false},
		"other tenant": {func(_ *Eraser, of *Erasure) { of.Target.Tenant, of.Deletions[0].NodesErasedMs = "b", 0 }, false},
		"former tenant": {func(_ *Eraser, of *Erasure) {
			of.Target.Incarnation = 2
			of.NotBeforeMs = 1
			of.Deletions[0].NodesErasedMs = 0
		}, false},
		"other bucket": {func(_ *Eraser, of *Erasure) { of.Bucket = "other" }, true},
		"unconfirmed":  {func(e *Eraser, _ *Erasure) { e.Confirm = func(context.Context, Erasure) error { return os.ErrInvalid } }, true},
	} {
		e, of := newEraser(b.bucket, t.TempDir()), erasureOf(secretDeletion)
		c.change(e, &of)
		got, err := e.Erase(t.Context(), of)
		require.Equal(t, c.fails, err != nil, name)
		require.True(t, c.fails || !got.Proves(of.Deletions[0]), name)
		require.Equal(t, id, b.onlyLive().ID, name)
	}
}

func TestAConcurrentCompactionIsErasedToo(t *testing.T) {
	block := secretBlock(t, false)
	for _, at := range []string{indexName, "000001", deletionMark} {
		b := newEraseBed(t)
		id := b.put(block)
		b.bucket.refuse = func(_, name string) error {
			if filepath.Base(name) != at {
				return nil
			}
			b.bucket.refuse = nil
			b.put(block, func(m *Meta) { m.Compaction.Sources = append(m.Compaction.Sources, id) })
			return os.RemoveAll(filepath.Join(b.root, id.String()))
		}
		require.False(t, b.erase(secretDeletion).Proves(secretDeletion), at)
		require.Equal(t, samples, readable(t, b.root, b.onlyLive().ID), at)
	}
}

// eraserEnv makes the test binary erase secretDeletion, and kill itself. It lists the bucket, a scratch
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
		e := newEraser(steppingBucket{bkt, reach}, args[1])
		e.Confirm = func(context.Context, Erasure) error { reach("confirm"); return nil }
		_, err = e.Erase(context.Background(), erasureOf(secretDeletion))
	}
	if err != nil {
		panic(err)
	}
}

func TestAnEraserThatIsKilledAtAnyStepLosesNothing(t *testing.T) {
	testkit.Long(t)
	exe, err := os.Executable()
	require.NoError(t, err)
	block := secretBlock(t, false)
	for step := 1; ; step++ {
		b := newEraseBed(t)
		original := b.put(block)
		cmd := exec.CommandContext(t.Context(), exe)
		cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%s\n%s\n%d", eraserEnv, b.root, t.TempDir(), step))
		out, err := cmd.CombinedOutput()
		if err == nil {
			require.Equal(t, 2+2*8, step-1, "two confirmations, and the middle and end of eight uploads")
			return
		}
		require.EqualError(t, err, "signal: killed", "%s", out)
		live, want := b.onlyLive(), samples
		if live.ID == original {
			want = 2 * samples
		}
		require.Equal(t, want, readable(t, b.root, live.ID), "step %d", step)
		require.EqualValues(t, 1, live.Owner)
		require.False(t, b.erase(secretDeletion).Proves(secretDeletion))
		b.requireErased(samples, secretDeletion)
	}
}
