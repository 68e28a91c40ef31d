package prom

import (
	"fmt"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/exported"
)

func TestABlockWithExactNamesIsReadAsWritten(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		block := blockOf("a", "n1")
		block.ID = catalogue.WithExactNames(block.ID)
		for _, pairs := range []string{"tenant_id x", "exported_tenant_id x", "tenant_id y exported_exported_tenant_id z", "exported_receive_replica r", "tenant_id w __written_names__ 0,0"} {
			s := seriesAt(pairs, 20*oneDay)
			renamed := labels.NewBuilder(s.Labels)
			exported.Names{"receive_replica", "tenant_id"}.RenameExactly(renamed)
			s.Labels = renamed.Labels()
			block.Series = append(block.Series, s)
		}
		b := gatewayCluster(t, 3, apitest.NewGateway(t, block))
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
