package tsdb

import (
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/vote"
)

// outvote adds a ruling that replaces a sample of up with another value.
func (b mergeBed) outvote(s sample) {
	require.NoError(b.t, b.DB.AddBlock(acme, func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriter(dir, 1<<20)
		require.NoError(b.t, err)
		defer w.Close()
		c := chunkenc.NewXORChunk()
		app, _ := c.Appender()
		app.Append(0, s.t, s.v+1)
		ruling, err := vote.Won.Set(chunks.Meta{MinTime: s.t, MaxTime: s.t, Chunk: c}, math.Float64bits(s.v))
		require.NoError(b.t, err)
		require.NoError(b.t, w.Add(viewLabels(metric("up")), []chunks.Meta{ruling}))
		meta, err := w.Finish(b.t.Context())
		blockdir.Rulings.Mark(&meta)
		return meta, err
	}))
}

func TestAMergedBlockDoesNotOutliveItsRulings(t *testing.T) {
	for _, name := range []string{"unmerged", "expired", "dropped"} {
		t.Run(name, func(t *testing.T) {
			b := newMergeBed(t)
			refused, end := b.kept[0], b.archived()[0].maxt
			b.outvote(refused)
			if name != "unmerged" {
				b.DB.MergeBlocks(t.Context())
			}
			require.NotContains(t, held(t, b.DB, acme)[`{__name__="up"}`], refused)
			if name == "dropped" {
				b.DB.cfg.MaxBytes = bytesBelow(b.tenant().dir) - 1
				b.tenant().measureDisk()
				_, _, err := b.DB.Space().Execute(b.DB.Space().Plan(true)[0])
				require.NoError(t, err)
			} else {
				b.DB.SetTenants([]Settings{{Key: acme, Retention: b.clock.now().Sub(time.UnixMilli(end))}}, nil)
				b.DB.retainAll(t.Context())
			}
			require.NotContains(t, held(t, b.DB, acme)[`{__name__="up"}`], refused, "the outvoted value is back")
			b.DB.SetTenants([]Settings{{Key: acme, Retention: time.Hour}}, nil)
			b.DB.retainAll(t.Context())
			require.Empty(t, b.archived())
		})
	}
}

func TestAMergeKeepsItsInputsIfItsOutputIsQuarantined(t *testing.T) {
	b := newMergeBed(t)
	inputs := b.archived()
	b.atStep(stepArchived, func() {
		output := b.tenant().archive.filter(func(o blockSpan) bool { return !slices.Contains(inputs, o) })[0]
		require.NoError(t, b.tenant().files.check(math.MaxInt))
		require.NoError(t, os.Truncate(filepath.Join(b.tenant().archive.path(output), blockdir.IndexName), 10))
		expectHeld(t, b.DB, `{__name__="up"}`, b.kept...)
		require.Len(t, b.DB.DamagedBlocks(), 1)
	})
	b.DB.MergeBlocks(t.Context())
	expectHeld(t, b.DB, `{__name__="up"}`, b.kept...)
}

func TestAStalledMergeDoesNotStopDrops(t *testing.T) {
	b := newMergeBed(t)
	var plan []Drop
	b.atStep(stepArchived, func() {
		b.DB.cfg.MaxBytes = 1
		b.tenant().measureDisk()
		plan = b.DB.Space().Plan(true)
	})
	require.NoError(t, os.WriteFile(filepath.Join(b.tenant().dir, "filler"), make([]byte, maxMergeNoteBytes), 0o600))
	b.mergeTo(1)
	require.NotEmpty(t, plan)
}

func TestAGroupThatDoesNotFitDelaysNoOtherGroup(t *testing.T) {
	b := newMergeBed(t)
	large := b.archived()
	require.NoError(t, os.WriteFile(filepath.Join(b.tenant().archive.path(large[0]), blockdir.ChunksName, "filler"), make([]byte, 2<<20), 0o600))
	for _, s := range b.kept[1:3] {
		b.addHistogram(s.t, blockdir.Fetched)
	}
	b.DB.cfg.MinFree = 1 << 20
	b.DB.cfg.Limits.FakeFree = func(string) (int64, bool) { return 3 << 20, true }
	b.mergeTo(4)
	require.True(t, b.tenant().archive.hasAll(large))
}

func TestAStalledMergeDoesNotStopWritesQueriesOrHeadCompactions(t *testing.T) {
	for _, step := range []int{stepWritten, stepRecorded, stepArchived} {
		b := newMergeBed(t)
		b.atStep(step, func() {
			b.scrape(0)
			b.nextWindow()
			b.DB.retainAll(t.Context())
			b.requireKept()
		})
		b.DB.MergeBlocks(t.Context())
		require.Len(t, b.kept, 5)
		b.requireKept()
		closeDB(t, b.DB)
		b.DB = reopenDB(t, b.cfg)
		b.requireKept()
	}
}
