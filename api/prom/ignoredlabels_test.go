package prom

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

func (b *testCluster) ignoreLabels(names ...string) {
	settings := state.DefaultSettings()
	settings.IgnoredExternalLabels = &clusterpb.LabelNames{Names: names}
	b.ApplyAt(ms(0), &clusterpb.PutSettings{Settings: settings})
}

// blockOfSite returns a receiver's block with the external label site.
func blockOfSite(site string, series ...apitest.BlockSeries) apitest.Block {
	b := blockOf("a", "0", series...)
	b.External = labels.NewBuilder(b.External).Set("site", site).Labels()
	return b
}

func TestIgnoredExternalLabelsAreOmittedButOwnLabelsStay(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		both := seriesAt("job both", 20*oneDay)
		b := newCluster(t, 3, apitest.NewGateway(t, blockOfSite("eu", seriesAt("job both", 21*oneDay, 20*oneDay)),
			blockOf("a", ownCluster, both, seriesAt("job own site us", 20*oneDay))))
		b.AddTenant("a")
		m := b.members[0]
		requireValue(t, m, "a", countAll, 4)
		b.ignoreLabels("site", "job", "tenant_id")
		for matcher, want := range map[string]int{``: 3, `site=""`: 2, `site="eu"`: 0, `site!="eu"`: 3, `site=~".+"`: 1, `job="both"`: 2} {
			requireValue(t, m, "a", "sum(count_over_time(m{"+matcher+"}[200d]))", want)
		}
		require.JSONEq(t, `["us"]`, listed(t, m, "a", "label/site/values", ""))
		require.JSONEq(t, `["own"]`, listed(t, m, "a", "label/job/values", `{site!=""}`))
		require.JSONEq(t, `["__name__","job"]`, listed(t, m, "a", "labels", `{job="both"}`))
		require.JSONEq(t, `[{"__name__":"m","job":"both"},{"__name__":"m","job":"own","site":"us"}]`, listed(t, m, "a", "series", "m"))
		for selector, want := range map[string]int64{`m`: 2, `m{site="eu"}`: 1} {
			counts, err := m.countSeries(t, selector)
			require.NoError(t, err)
			require.Equal(t, want, counts["m"], selector)
		}
		b.ignoreLabels()
		requireValue(t, m, "a", countAll, 4)
	})
}

func TestIgnoringALabelDoesNotChangeWhatIsDeleted(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		b := newCluster(t, 3, apitest.NewGateway(t,
			blockOfSite("eu", seriesAt("job gone", 21*oneDay), seriesAt("job partly", 21*oneDay, 20*oneDay)),
			blockOfSite("us", seriesAt("job kept", 21*oneDay))))
		b.AddTenant("a")
		b.deleteSeries("site", "eu", 21*oneDay, 21*oneDay)
		b.deleteSeries("site", "", 100*oneDay, 0)
		b.ignoreLabels("site")
		m := b.members[0]
		requireValue(t, m, "a", `sum(count_over_time(m{site=""}[200d]))`, 2)
		require.JSONEq(t, `["kept","partly"]`, listed(t, m, "a", "label/job/values", ""))
		require.JSONEq(t, `["__name__","job"]`, listed(t, m, "a", "labels", ""))
	})
}

func TestUnknownExternalLabelsGetAWarning(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		block := blockOfSite("eu", seriesAt("", 20*oneDay))
		b := gatewayCluster(t, 3, apitest.NewGateway(t, block))
		b.AddTenant("a")
		b.ignoreLabels("site")
		require.NoError(t, b.bucket.Bucket.Delete(t.Context(), block.ID.String()+"/meta.json"))
		r := b.members[0].query("a", countAll)
		require.False(t, r.complete)
		require.Contains(t, r.Warnings[0], "ignored_external_labels was not applied")
	})
}
