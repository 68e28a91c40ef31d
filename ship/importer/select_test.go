package importer

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// blockOfSeries returns a block in which each series has ten samples, at times of its own.
func blockOfSeries(t *testing.T, series ...string) ImportBlock {
	var all []labels.Labels
	for _, text := range series {
		ls, err := parser.NewParser(parser.Options{}).ParseMetric(text)
		require.NoError(t, err)
		all = append(all, ls)
	}
	slices.SortFunc(all, labels.Compare)
	dir := filepath.Join(t.TempDir(), "block")
	_, err := blockdir.Write(dir, ulid.Make(), func(dir string) (promtsdb.BlockMeta, error) {
		w, err := blockdir.NewWriter(dir, layout.MinSegmentBytes)
		require.NoError(t, err)
		defer w.Close()
		for i, ls := range all {
			m, err := chunks.ChunkFromSamples(chunks.GenerateSamples(i*10, 10))
			require.NoError(t, err)
			require.NoError(t, w.Add(ls, []chunks.Meta{m}))
		}
		return w.Finish(t.Context())
	})
	require.NoError(t, err)
	found, err := FindImports(dir, shiptest.ImportTarget, nil)
	require.NoError(t, err)
	return found[0]
}

// sharesOf selects series for the home tenant a, and splits them unless the label is "".
func sharesOf(t *testing.T, b ImportBlock, label string, selectors ...string) map[string][]ImportBlock {
	match, err := parser.NewParser(parser.Options{}).ParseMetricSelectors(selectors)
	require.NoError(t, err)
	s := Selection{Match: match, Label: label, Split: label != "", Home: "a"}
	_, err = s.Add(t.Context(), b)
	require.NoError(t, err)
	return s.Blocks
}

// samplesOfShares rewrites the shares, and counts the samples by tenant and series.
func samplesOfShares(t *testing.T, shares map[string][]ImportBlock) map[string]int {
	got := map[string]int{}
	for tenant, blocks := range shares {
		parts, err := blocks[0].rewrite(t.Context(), filepath.Join(t.TempDir(), "copy"))
		require.NoError(t, err)
		_, err = blockdir.CheckEach(t.Context(), parts[0].Dir, parts[0].ULID, func(ls labels.Labels, metas []chunks.Meta) {
			for _, m := range metas {
				got[tenant+" "+ls.Get("__name__")+labels.NewBuilder(ls).Del("__name__").Labels().String()] += m.Chunk.NumSamples()
			}
		})
		require.NoError(t, err)
	}
	return got
}

func TestASplitImportRemovesTheLabelAndMergesEqualSeries(t *testing.T) {
	for _, label := range []string{"team", "Team", "tenant_id"} {
		b := blockOfSeries(t, strings.Fields(strings.ReplaceAll(`m m{L="a"} m{L="a",z="2"} m{z="1"} m{L="b"} m{i="1",L="b"} n{L="a"}`, "L", label))...)
		require.Equal(t, map[string]int{"a m{}": 20, `a m{z="1"}`: 10, `a m{z="2"}`: 10, "a n{}": 10, "b m{}": 10, `b m{i="1"}`: 10}, samplesOfShares(t, sharesOf(t, b, label)), label)
		b.setAdded(map[string]string{label: "b"})
		require.Equal(t, map[string]int{"b m{}": 20, `b m{z="1"}`: 10, "a n{}": 10}, samplesOfShares(t, sharesOf(t, b, label, "{"+label+`="b",i=""}`, "n")), label)
	}
}

func TestASplitImportCanKeepTheLabel(t *testing.T) {
	split := func(b ImportBlock, keep bool) map[string][]ImportBlock {
		s := Selection{Label: "team", Split: true, Keep: keep, Home: "a"}
		_, err := s.Add(t.Context(), b)
		require.NoError(t, err)
		return s.Blocks
	}
	b := blockOfSeries(t, `m`, `m{team="a"}`, `m{team="b"}`, `n{team="b",z="1"}`)
	kept := split(b, true)
	require.Equal(t, map[string]int{"a m{}": 10, `a m{team="a"}`: 10, `b m{team="b"}`: 10, `b n{team="b", z="1"}`: 10}, samplesOfShares(t, kept))
	require.False(t, kept["a"][0].MayMerge())
	require.NotEqual(t, split(b, false)["b"][0].key(""), kept["b"][0].key(""), "other series must not count as imported")
	require.Equal(t, sharesOf(t, b, "", `{team="b"}`)["a"][0].key(""), kept["b"][0].key(""), "the same series must")

	b.setAdded(map[string]string{"team": "c"})
	b.Ignore([]string{"team"}) // writes have the external label nevertheless
	want := map[string]int{`c m{team="c"}`: 10, `a m{team="a"}`: 10, `b m{team="b"}`: 10, `b n{team="b", z="1"}`: 10}
	require.Equal(t, want, samplesOfShares(t, split(b, true)))
}

func TestASplitImportKeepsHistogramsAndAppliesTombstones(t *testing.T) {
	shares := sharesOf(t, foreignBlock(t), "site", `{tenant_id="",exported_tenant_id=""}`)
	require.Equal(t, map[string]int{"fra m{}": 10, "own m{}": 6}, samplesOfShares(t, shares))
}

func TestTheKeyOfAnImportDependsOnItsSeries(t *testing.T) {
	b := blockOfSeries(t, `m{team="a"}`, `n{team="b"}`)
	of := func(label string, selectors ...string) ImportBlock {
		return sharesOf(t, b, label, selectors...)["a"][0]
	}
	covers := func(first, second ImportBlock) bool { return second.IsIn(map[string][2]int64{first.key(""): {0, 20}}) }
	require.Equal(t, b.key(""), of("").key(""))
	require.True(t, covers(of("", "m"), of("", `{team="a"}`)))
	require.True(t, covers(of("team", "m"), of("team")))
	require.True(t, covers(b, of("", "m")))
	require.False(t, covers(of("", "m"), b))
	require.False(t, covers(of("", "m"), of("", "n")))
	require.False(t, covers(of("", "m"), of("team")))
	require.False(t, covers(b, of("team")))

	allTimes := of("team")
	b.Limit(0, 5)
	require.True(t, covers(allTimes, of("team")))
	require.False(t, covers(of("team"), allTimes))
	require.NotContains(t, sharesOf(t, b, "team"), "b", "it has no sample in the range")
}

func TestASplitImportLimitsItsTenants(t *testing.T) {
	var series []string
	for i := range maxImportTenants + 1 {
		series = append(series, fmt.Sprintf(`m{team="%d"}`, i))
	}
	b := blockOfSeries(t, series...)
	require.Len(t, sharesOf(t, b, "team", `{team!="0"}`), maxImportTenants)
	_, err := (&Selection{Label: "team", Split: true}).Add(t.Context(), b)
	require.ErrorIs(t, err, ErrTooManyTenants)
}
