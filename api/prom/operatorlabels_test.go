package prom

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// labelled returns a cluster with the tenant "shop", whose series have their own tenant_id label.
func labelled(t *testing.T) (*testCluster, tsdb.Key) {
	b := newTestCluster(t, 3, 2)
	key := b.AddTenant("shop")
	for _, s := range []struct {
		labels labels.Labels
		v      float64
	}{
		{labels.FromStrings("__name__", "orders", "tenant_id", "acme"), 100},
		{labels.FromStrings("__name__", "orders", "tenant_id", "globex"), 37},
		{labels.FromStrings("__name__", "orders", "exported_tenant_id", "hub", "tenant_id", "initech"), 5},
		{labels.FromStrings("__name__", "orders", "receive_replica", "west"), 6},
		{labels.FromStrings("__name__", "other", "job", "j"), 1},
	} {
		b.write(key, s.labels, sample{ms(0), s.v})
	}
	return b, key
}

func TestTheOperatorsSumsKeepATenantsOwnLabels(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := labelled(t)
		now := fmt.Sprint(base.Unix())
		for _, m := range b.members {
			all := m.api.AllTenants()
			for expr, want := range map[string]string{
				`sum(orders)`: `{"metric":{},"value":[` + now + `,"148"]}`,
				`sum by (tenant_id, exported_tenant_id) (orders{exported_tenant_id=~"acme|globex"})`: `
				{"metric":{"exported_tenant_id":"globex","tenant_id":"shop"},"value":[` + now + `,"37"]},
				{"metric":{"exported_tenant_id":"acme","tenant_id":"shop"},"value":[` + now + `,"100"]}`,
				`orders{exported_tenant_id="hub"}`: `
				{"metric":{"__name__":"orders","exported_exported_tenant_id":"initech","exported_tenant_id":"hub","tenant_id":"shop"},"value":[` + now + `,"5"]}`,
				`sum(orders{exported_tenant_id!="acme"})`:             `{"metric":{},"value":[` + now + `,"48"]}`,
				`sum(orders{exported_tenant_id=""})`:                  `{"metric":{},"value":[` + now + `,"6"]}`,
				`sum(orders{exported_exported_tenant_id="initech"})`:  `{"metric":{},"value":[` + now + `,"5"]}`,
				`sum(orders{exported_exported_tenant_id!="initech"})`: `{"metric":{},"value":[` + now + `,"143"]}`,
				`sum(orders{tenant_id="acme"})`:                       ``,
				// A query across all tenants adds no replica label, so a stored receive_replica
				// label keeps its name.
				`sum by (receive_replica) (orders{receive_replica="west"})`: `{"metric":{"receive_replica":"west"},"value":[` + now + `,"6"]}`,
			} {
				require.JSONEq(t, `{"resultType":"vector","result":[`+want+`]}`, ask(t, all, "query", instant(`sort(`+expr+`)`)).requireComplete(t), expr)
			}
			own := m.query("shop", `sum by (tenant_id) (orders{tenant_id=~"acme|initech"}) == 100`).requireComplete(t)
			require.Contains(t, own, `{"tenant_id":"acme"}`, "a tenant sees its labels as it wrote them")
		}
	})
}

func TestTheOperatorsListsKeepATenantsOwnLabels(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, _ := labelled(t)
		all := b.members[0].api.AllTenants()
		for path, want := range map[string]string{
			"labels?": `["__name__","exported_exported_tenant_id","exported_tenant_id","job","receive_replica","tenant_id"]`,
			"labels?match[]=orders{exported_tenant_id=\"acme\"}":                              `["__name__","exported_tenant_id","tenant_id"]`,
			"label/exported_tenant_id/values?":                                                `["acme","globex","hub"]`,
			"label/exported_exported_tenant_id/values?":                                       `["initech"]`,
			"label/tenant_id/values?":                                                         `["shop"]`,
			"label/tenant_id/values?match[]={exported_tenant_id=\"acme\"}":                    `["shop"]`,
			"label/tenant_id/values?match[]={exported_tenant_id=\"nobody\"}":                  `[]`,
			"label/__name__/values?match[]={exported_tenant_id=\"acme\"}":                     `["orders"]`,
			"label/exported_tenant_id/values?match[]={exported_exported_tenant_id=~\".%2B\"}": `["hub"]`,
			"series?match[]={exported_tenant_id=~\"acme|hub\"}": `[
			{"__name__":"orders","exported_exported_tenant_id":"initech","exported_tenant_id":"hub","tenant_id":"shop"},
			{"__name__":"orders","exported_tenant_id":"acme","tenant_id":"shop"}]`,
		} {
			path, form, _ := strings.Cut(path, "?")
			require.JSONEq(t, want, ask(t, all, path, form).requireComplete(t), "%s?%s", path, form)
		}
		limited := ask(t, all, "labels", "limit=2")
		require.JSONEq(t, `["__name__","exported_exported_tenant_id"]`, string(limited.Data))
	})
}

// TestSeriesThatAreEqualAfterRenamingAreMerged writes a series once with the label tenant_id
// and once with exported_tenant_id.
func TestSeriesThatAreEqualAfterRenamingAreMerged(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b, key := labelled(t)
		b.write(key, labels.FromStrings("__name__", "twice", "exported_tenant_id", "x"), sample{ms(2 * time.Minute), 1})
		b.write(key, labels.FromStrings("__name__", "twice", "tenant_id", "x"), sample{ms(time.Minute), 2})
		for _, selector := range []string{`twice`, `twice{exported_tenant_id="x"}`} {
			require.Contains(t, ask(t, b.members[0].api.AllTenants(), "query", instant(`sum_over_time(`+selector+`[10m])`)).requireComplete(t), `"3"`)
		}
	})
}

func TestTheOperatorsExemplarsKeepATenantsOwnLabels(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key := b.AddTenant("shop")
		for _, own := range []string{"acme", "globex"} {
			ls := labels.FromStrings("__name__", "m", "tenant_id", own)
			b.write(key, ls, sample{ms(0), 1})
			for _, m := range b.replicas(key, ls) {
				m.writeExemplars(key, ls, traced(own, time.Minute, 1))
			}
		}
		at := fmt.Sprint(base.Add(-time.Minute).Unix())
		of := func(own string) string {
			return `{"seriesLabels":{"__name__":"m","exported_tenant_id":"` + own + `","tenant_id":"shop"},"exemplars":[{"labels":{"trace_id":"` + own + `"},"value":"1","timestamp":` + at + `}]}`
		}
		all := b.members[0].api.AllTenants()
		for expr, want := range map[string]string{
			`m`: `[` + of("acme") + `,` + of("globex") + `]`,
			`m{exported_tenant_id="globex",tenant_id="shop"}`: `[` + of("globex") + `]`,
			`m{tenant_id="acme"}`:                             `[]`,
		} {
			require.JSONEq(t, want, ask(t, all, "query_exemplars", examplesOf(expr)).requireComplete(t), expr)
		}
	})
}
