package prom

import (
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/exported"
)

func TestABlockWithExactNamesIsReadAsWritten(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		block := blockOf("a", "n1")
		block.ID = catalogue.WithForm(block.ID, exported.Marked)
		for _, pairs := range []string{"tenant_id x", "exported_tenant_id x", "tenant_id y exported_exported_tenant_id z", "exported_receive_replica r", "tenant_id w __written_names__ 0,0"} {
			s := seriesAt(pairs, 20*oneDay)
			renamed := labels.NewBuilder(s.Labels)
			exported.Names{"receive_replica", "tenant_id"}.RenameExactly(renamed)
			s.Labels = renamed.Labels()
			block.Series = append(block.Series, s)
		}
		b := newCluster(t, 3, apitest.NewGateway(t, block))
		b.AddTenant("a")
		m := b.members[0]
		for selector, want := range map[string]int{
			`m`: 5, `{tenant_id="x"}`: 1, `{exported_tenant_id="x"}`: 1, `{tenant_id="y",exported_exported_tenant_id="z"}`: 1,
			`{receive_replica="r"}`: 0, `m{__written_names__=""}`: 4, `{__written_names__="0,0"}`: 1,
		} {
			requireValue(t, m, "a", "count(count_over_time("+selector+"[30d]))", want)
		}
		require.NotContains(t, fmt.Sprint(m.query("a", countAll).Infos), "exported_")
		require.JSONEq(t, `["__name__","exported_tenant_id"]`, listed(t, m, "a", "labels", `{exported_tenant_id="x"}`))
		require.JSONEq(t, `["w","x","y"]`, listed(t, m, "a", "label/tenant_id/values", ""))
		require.JSONEq(t, `["0,0"]`, listed(t, m, "a", "label/__written_names__/values", ""))
		all := ask(t, m.api.AllTenants(), "series", `match[]={exported_tenant_id="x"}`)
		require.JSONEq(t, `[{"__name__":"m","exported_tenant_id":"x","tenant_id":"a"}]`, all.requireComplete(t))
	})
}

func TestTheFormOfABlockNeedsNoGuess(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		inForm := func(o exported.Origin, ages ...time.Duration) apitest.Block {
			f := exported.Form{Origins: [2]exported.Origin{exported.Absent, o}, Unmarked: true}
			block := blockOf("a", catalogue.ReplicaFor(ownCluster, f), seriesAt("exported_tenant_id x", ages...))
			block.ID = catalogue.WithForm(block.ID, f)
			return block
		}
		b := newCluster(t, 3, apitest.NewGateway(t, inForm(exported.Last, 20*oneDay), inForm(exported.Kept, 21*oneDay, 20*oneDay)))
		b.AddTenant("a")
		m := b.members[0]
		requireValue(t, m, "a", `sum(count_over_time({tenant_id="x"}[30d]))`, 1)
		requireValue(t, m, "a", `sum(count_over_time({exported_tenant_id="x"}[30d]))`, 2)
		require.NotContains(t, fmt.Sprint(m.query("a", countAll).Infos), "exported_")
		b.deleteSeries("tenant_id", "x", 100*oneDay, 0)
		requireValue(t, m, "a", countAll, 2)
	})
}

func TestADeletionHidesBothFormsOfAGuessedName(t *testing.T) {
	for _, name := range []string{"tenant_id", "exported_tenant_id"} {
		inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
			b := newCluster(t, 3, apitest.NewGateway(t, blockOf("a", "receive-0",
				seriesAt("exported_tenant_id gone", 21*oneDay), seriesAt("exported_tenant_id partly", 22*oneDay, 21*oneDay))))
			b.AddTenant("a")
			b.deleteSeries(name, "gone", 100*oneDay, 0)
			b.deleteSeries(name, "partly", 22*oneDay, 22*oneDay)
			m := b.members[0]
			for _, selector := range []string{`m`, `m{exported_tenant_id=""}`, `{tenant_id=~".+"}`} {
				requireValue(t, m, "a", "sum(count_over_time("+selector+"[30d]))", 1)
				require.JSONEq(t, `[{"__name__":"m","tenant_id":"partly"}]`, listed(t, m, "a", "series", selector))
			}
			require.JSONEq(t, `["partly"]`, listed(t, m, "a", "label/tenant_id/values", ""))
		})
	}
}
