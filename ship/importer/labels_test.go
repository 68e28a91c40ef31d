package importer

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"math"
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func TestBlocksThatRelease050ImportedAreStillPresent(t *testing.T) {
	for former, external := range map[string]map[string]string{
		`map["site":"a"]`:                  {"site": "a", "tenant_id": "x"},
		`map["__org_id__":"x" "site":"a"]`: {"site": "a", "__org_id__": "x"},
	} {
		b := ImportBlock{target: shiptest.ImportTarget}
		b.Thanos.Labels, b.MaxTime = external, 10
		sum := sha256.Sum256([]byte(`c "a" 1 00000000000000000000000000 ` + former))
		present := map[string][2]int64{hex.EncodeToString(sum[:6]): {0, 10}}
		for _, given := range []map[string]string{nil, {"__org_id__": ""}} {
			b.setAdded(given)
			require.Equal(t, `{site="a"}`, b.Added.String())
			require.True(t, b.IsIn(present))
			b.Limit(2, 5)
			require.True(t, b.IsIn(present))
		}
	}
}

func TestALimitedImportLeavesTheRestToImport(t *testing.T) {
	whole := foreignBlock(t)
	part := whole
	part.Limit(math.MinInt64, math.MaxInt64)
	require.Equal(t, whole.key(""), part.key(""))
	part.Limit(11, 13)
	samples, err := part.Send(t.Context(), func(io.Reader) error { return nil })
	require.NoError(t, err)
	require.EqualValues(t, 3*3+1, samples)
	present := map[string][2]int64{part.key(""): {11, 14}}
	require.True(t, part.IsIn(present))
	require.False(t, whole.IsIn(present))
}

func TestAnImportSortsLabels(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "block")
	_, err := blockdir.Write(dir, ulid.Make(), func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriter(dir, layout.MinSegmentBytes)
		require.NoError(t, err)
		defer w.Close()
		var unsorted labels.ScratchBuilder
		unsorted.Add("__name__", "b")
		unsorted.Add("Zone", "eu")
		for i, ls := range []labels.Labels{labels.FromStrings("Zone", "eu", "__name__", "b"), labels.FromStrings("__name__", "a"), unsorted.Labels()} {
			m, err := chunks.ChunkFromSamples(chunks.GenerateSamples(i*10, 10))
			require.NoError(t, err)
			require.NoError(t, w.Add(ls, []chunks.Meta{m}))
		}
		return w.Finish(t.Context())
	})
	require.NoError(t, err)
	found, err := FindImports(dir, shiptest.ImportTarget, nil)
	require.NoError(t, err)
	require.NoError(t, found[0].Verify(t.Context(), func(labels.Labels) {}))
	parts, err := found[0].rewrite(t.Context(), filepath.Join(t.TempDir(), "copy"))
	require.NoError(t, err)
	got := map[string]int{}
	_, err = blockdir.CheckEach(t.Context(), parts[0].Dir, parts[0].ULID, func(ls labels.Labels, metas []chunks.Meta) {
		for _, m := range metas {
			got[ls.String()] += m.Chunk.NumSamples()
		}
	})
	require.NoError(t, err)
	require.Equal(t, map[string]int{`{Zone="eu", __name__="b"}`: 20, `{__name__="a"}`: 10}, got)
}
