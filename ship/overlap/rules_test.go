package overlap

import (
	"fmt"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/importer"
)

func checkWithoutPod(t *testing.T, blocks []importer.ImportBlock) Report {
	dropPod := func(ls labels.Labels) (labels.Labels, error) { return labels.NewBuilder(ls).Del("pod").Labels(), nil }
	s := importer.Selection{Home: "t", Rules: &importer.Rules{Apply: dropPod}}
	for _, b := range blocks {
		_, err := s.Add(t.Context(), b)
		require.NoError(t, err)
	}
	return check(t, HA{}, s.Blocks["t"])
}

func TestRulesThatMergeTwoOfManySeriesAreReported(t *testing.T) {
	dir := t.TempDir()
	writeBlock(t, dir, "", 20_000, func(i int) (labels.Labels, []chunks.Meta) {
		ls := labels.FromStrings("__name__", "m", "i", fmt.Sprintf("%05d", max(i, 1)), "pod", fmt.Sprint(i))
		return ls, []chunks.Meta{scrapes(0, 2, float64(i), 1)}
	})
	r := checkWithoutPod(t, find(t, dir, ""))
	require.Len(t, r.Findings, 1)
	require.Equal(t, Merged, r.Findings[0].Kind)
	require.Equal(t, `{__name__="m", i="00001"}`, r.Findings[0].Example)
}

func TestRulesMergeSeriesOnlyIfTheirTimesOverlap(t *testing.T) {
	first := block("", "pod=a", rising)
	r := checkWithoutPod(t, find(t, t.TempDir(), "", first, block("", "pod=b", ten)))
	require.Len(t, r.Findings, 1)
	require.Equal(t, mergedByRulesAdvice, r.Findings[0].Advice)
	require.Empty(t, checkWithoutPod(t, find(t, t.TempDir(), "", first, block("", "pod=b", scrapes(7200, 60, 1, 0)))).Findings)
}
