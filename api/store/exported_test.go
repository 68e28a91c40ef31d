package store

import (
	"math"
	"testing"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/storepb"
)

// labelled returns a server with a tenant whose stored labels have the same names as the external
// labels.
func labelled(t *testing.T) *testServer {
	b := newTestServer(t)
	b.write(b.AddTenant("shop"),
		at(labels.FromStrings("__name__", "orders_total", "tenant_id", "acme"), 100),
		at(labels.FromStrings("__name__", "orders_total", "tenant_id", "globex"), 37),
		at(labels.FromStrings("__name__", "orders_total", "exported_tenant_id", "hub", "tenant_id", "initech"), 5),
		at(labels.FromStrings("__name__", "orders_total", "receive_replica", "west"), 6),
		at(labels.FromStrings("__name__", "orders_total", "zone", "z"), 7),
		at(labels.FromStrings("__name__", "up"), 1))
	return b
}

func TestATenantsOwnLabelsAreNotOverwritten(t *testing.T) {
	b := labelled(t)
	for name, tc := range map[string]struct {
		ms      []*storepb.LabelMatcher
		without []string
		want    []string
	}{
		"all": {named(), nil, []string{
			`{__name__="orders_total", exported_exported_tenant_id="initech", exported_tenant_id="hub", receive_replica="n1", tenant_id="shop"} 5=5`,
			`{__name__="orders_total", exported_receive_replica="west", receive_replica="n1", tenant_id="shop"} 6=6`,
			`{__name__="orders_total", exported_tenant_id="acme", receive_replica="n1", tenant_id="shop"} 100=100`,
			`{__name__="orders_total", exported_tenant_id="globex", receive_replica="n1", tenant_id="shop"} 37=37`,
			`{__name__="orders_total", receive_replica="n1", tenant_id="shop", zone="z"} 7=7`,
			`{__name__="up", receive_replica="n1", tenant_id="shop"} 1=1`,
		}},
		"without the replica": {named(), []string{"receive_replica"}, []string{
			`{__name__="orders_total", exported_exported_tenant_id="initech", exported_tenant_id="hub", tenant_id="shop"} 5=5`,
			`{__name__="orders_total", exported_receive_replica="west", tenant_id="shop"} 6=6`,
			`{__name__="orders_total", exported_tenant_id="acme", tenant_id="shop"} 100=100`,
			`{__name__="orders_total", exported_tenant_id="globex", tenant_id="shop"} 37=37`,
			`{__name__="orders_total", tenant_id="shop", zone="z"} 7=7`,
			`{__name__="up", tenant_id="shop"} 1=1`,
		}},
		"by the user's label": {[]*storepb.LabelMatcher{eq("exported_tenant_id", "acme")}, nil, []string{
			`{__name__="orders_total", exported_tenant_id="acme", receive_replica="n1", tenant_id="shop"} 100=100`,
		}},
		"by the user's label, twice exported": {[]*storepb.LabelMatcher{eq("exported_exported_tenant_id", "initech")}, nil, []string{
			`{__name__="orders_total", exported_exported_tenant_id="initech", exported_tenant_id="hub", receive_replica="n1", tenant_id="shop"} 5=5`,
		}},
		"by the user's replica label": {[]*storepb.LabelMatcher{eq("exported_receive_replica", "west")}, nil, []string{
			`{__name__="orders_total", exported_receive_replica="west", receive_replica="n1", tenant_id="shop"} 6=6`,
		}},
		"not that one": {
			[]*storepb.LabelMatcher{eq("__name__", "orders_total"), matcher(storepb.LabelMatcher_NEQ, "exported_tenant_id", "acme"), eq("exported_receive_replica", ""), eq("zone", "")}, nil, []string{
				`{__name__="orders_total", exported_exported_tenant_id="initech", exported_tenant_id="hub", receive_replica="n1", tenant_id="shop"} 5=5`,
				`{__name__="orders_total", exported_tenant_id="globex", receive_replica="n1", tenant_id="shop"} 37=37`,
			},
		},
		"none of them": {[]*storepb.LabelMatcher{eq("__name__", "orders_total"), eq("exported_tenant_id", ""), eq("exported_receive_replica", "")}, nil, []string{
			`{__name__="orders_total", receive_replica="n1", tenant_id="shop", zone="z"} 7=7`,
		}},
		"the system's label is the system's": {[]*storepb.LabelMatcher{eq("tenant_id", "acme"), eq("__name__", "orders_total")}, nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			req := &storepb.SeriesRequest{MaxTime: 1000, Matchers: tc.ms, WithoutReplicaLabels: tc.without}
			require.Equal(t, tc.want, b.mustSeries(req).lines(t))
		})
	}
}

func TestNamesAndValuesOfATenantsOwnLabels(t *testing.T) {
	b := labelled(t)
	names := func(ms ...*storepb.LabelMatcher) []string {
		t.Helper()
		out, err := b.store.LabelNames(t.Context(), &storepb.LabelNamesRequest{End: math.MaxInt64, Matchers: ms})
		require.NoError(t, err)
		return out.Names
	}
	require.Equal(t, []string{"__name__", "exported_exported_tenant_id", "exported_receive_replica", "exported_tenant_id", "receive_replica", "tenant_id", "zone"}, names())
	require.Equal(t, []string{"__name__", "exported_tenant_id", "receive_replica", "tenant_id"}, names(eq("exported_tenant_id", "globex")))

	values := func(label string, ms ...*storepb.LabelMatcher) []string {
		t.Helper()
		out, err := b.store.LabelValues(t.Context(), &storepb.LabelValuesRequest{Label: label, End: math.MaxInt64, Matchers: ms})
		require.NoError(t, err)
		return out.Values
	}
	require.Equal(t, []string{"acme", "globex", "hub"}, values("exported_tenant_id"))
	require.Equal(t, []string{"initech"}, values("exported_exported_tenant_id"))
	require.Equal(t, []string{"west"}, values("exported_receive_replica"))
	require.Equal(t, []string{"shop"}, values("tenant_id"))
	require.Equal(t, []string{"shop"}, values("tenant_id", eq("exported_tenant_id", "acme")))
	require.Empty(t, values("tenant_id", eq("exported_tenant_id", "nobody")))
	require.Equal(t, []string{"orders_total"}, values("__name__", eq("exported_tenant_id", "acme")))
	require.Equal(t, []string{"globex"}, values("exported_tenant_id", matcher(storepb.LabelMatcher_RE, "exported_tenant_id", "g.*")))
}

func TestExemplarsOfSeriesWithTheSystemsLabels(t *testing.T) {
	b := newTestServer(t)
	key := b.AddTenant("shop")
	for _, own := range []string{"acme", "globex"} {
		ls := labels.FromStrings("__name__", "m", "tenant_id", own)
		b.write(key, at(ls, 1000))
		b.mark(key, ls, exemplar.Exemplar{Labels: labels.FromStrings("trace_id", "of-"+own), Ts: 1000, Value: 1000})
	}
	const (
		acme   = `{__name__="m", exported_tenant_id="acme", receive_replica="n1", tenant_id="shop"} {trace_id="of-acme"}`
		globex = `{__name__="m", exported_tenant_id="globex", receive_replica="n1", tenant_id="shop"} {trace_id="of-globex"}`
	)
	for query, want := range map[string][]string{
		`m`:                              {acme, globex},
		`m{exported_tenant_id="globex"}`: {globex},
		`m{exported_tenant_id!="acme"}`:  {globex},
		`m{tenant_id="acme"}`:            nil,
	} {
		got, err := b.exemplars(query, math.MinInt64, math.MaxInt64)
		require.NoError(t, err)
		require.Equal(t, want, got, query)
	}
}
