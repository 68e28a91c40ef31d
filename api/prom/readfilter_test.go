package prom

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

// customerFilters has the filters of the tenant a, by the tenant that stores only their series.
var customerFilters = map[string]string{
	"acme":   "&extra_label=customer=acme",
	"other":  "&extra_filters[]=" + url.QueryEscape(`{customer=~"oth.+"}`),
	"nobody": "&extra_label=customer=",
}

var customers = []string{"acme", "other", "nobody"}

// customerPairs returns the labels that only a customer's series have.
func customerPairs(customer string) []string {
	if customer == "nobody" {
		return nil
	}
	return []string{"customer", customer, "of_" + customer, "yes"}
}

// writeCustomers gives each customer's series to the tenant a and to the customer's own tenant.
func (b *testCluster) writeCustomers(samples func() []sample) {
	shared := b.AddTenant("a")
	for n, customer := range customers {
		own := b.AddTenant(customer)
		for i := range 6 + n {
			for _, name := range []string{"plain", "odd", "only_" + customer} {
				ls := labels.FromStrings(append(customerPairs(customer), "__name__", name, "job", fmt.Sprint(i%3), "i", fmt.Sprint(customer, i))...)
				written := samples()
				b.write(shared, ls, written...)
				b.write(own, ls, written...)
			}
		}
	}
	for _, m := range b.members[1:] {
		require.NoError(b.t, m.DB.Cut(b.t.Context(), shared))
	}
}

// requireLikeOwnTenants sends a request with each filter in turn, and compares the response with the customer's tenant.
func (m *member) requireLikeOwnTenants(path, form string) {
	t := m.cluster.t
	t.Helper()
	for _, customer := range customers {
		want := ask(t, m.api.Tenant(customer), path, form)
		got := ask(t, m.api.Tenant("a"), path, form+customerFilters[customer])
		slices.Sort(want.Infos)
		slices.Sort(got.Infos)
		require.Equal(t, string(want.Data), string(got.Data), "%s: %s?%s", customer, path, form)
		require.Equal(t, want, got, "%s: %s?%s", customer, path, form)
	}
}

func (m *member) requireLookupsLikeOwnTenants() {
	m.cluster.t.Helper()
	for _, path := range []string{"labels", "label/__name__/values", "label/i/values", "label/customer/values", "series"} {
		for _, form := range []string{"", `match[]={__name__=~".%2B"}`, `match[]={customer="other"}&match[]={job="1"}`, `match[]={job!=""}&limit=2`} {
			m.requireLikeOwnTenants(path, form)
		}
	}
}

func TestAFilterEqualsASmallerTenant(t *testing.T) {
	testkit.Long(t)
	for name, c := range map[string]struct {
		nodes  int
		change func(*Config)
	}{"engine": {3, func(*Config) {}}, "folds": {3, foldAll}, "folds on three members": {3, foldOnMembers}, "folds on five members": {5, foldOnMembers}} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newCachingCluster(t, c.nodes, c.change)
				rnd := rand.New(rand.NewPCG(uint64(c.nodes), 0))
				b.writeCustomers(func() []sample { return hostileSamples(rnd, nil) })
				for range 60 {
					if path, form, open := randomFoldedQuery(rnd); open == "" {
						pick(rnd, b.members...).requireLikeOwnTenants(path, form)
					}
				}
				b.members[0].requireLookupsLikeOwnTenants()
				for _, tenant := range append([]string{"a"}, customers...) {
					job := &clusterpb.SeriesSelector{Matchers: []*clusterpb.SeriesMatcher{{Name: "job", Value: "1"}}}
					b.ApplyAt(ms(0), &clusterpb.DeleteSeries{Tenant: tenant, StartMs: ms(oneDay), EndMs: ms(0), Selectors: []*clusterpb.SeriesSelector{job}})
				}
				b.members[0].requireLookupsLikeOwnTenants()
				b.members[0].requireLikeOwnTenants("query", instant("count by (job) (count_over_time(plain[3h]))"))
			})
		})
	}
}

// elevenHours returns counters that differ from each other.
func elevenHours() func() []sample {
	slope := 0.0
	return func() (all []sample) {
		slope++
		for age := 11 * time.Hour; age >= 0; age -= 5 * time.Minute {
			all = append(all, sample{ms(age), slope * float64(len(all))})
		}
		return all
	}
}

func TestNoCacheServesAnotherFiltersResult(t *testing.T) {
	for path, form := range map[string]string{"query_range": graphOf("sum(plain)", 10*time.Minute, 0), "query": instant("sum(increase(plain[10h]))")} {
		t.Run(path, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := newCachingCluster(t, 1, cacheAllSummaries)
				b.writeCustomers(elevenHours())
				m := b.members[0]
				unfiltered := ask(t, m.api.Tenant("a"), path, form)
				for range 3 {
					require.Equal(t, unfiltered, ask(t, m.api.Tenant("a"), path, form))
					m.requireLikeOwnTenants(path, form)
				}
				hits := testutil.ToFloat64(m.api.metrics.cacheHits)
				ask(t, m.api.Tenant("a"), path, form+customerFilters["acme"]).requireComplete(t)
				require.Greater(t, testutil.ToFloat64(m.api.metrics.cacheHits), hits)
			})
		})
	}
}

func TestEachMemberFoldsOnlyTheFilteredSeries(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b, key := newFoldingCluster(t, 3)
		b.writeFoldable(key, "__name__", "m", "customer", "acme")
		m := b.members[0]
		require.Contains(t, m.query("a", "sum(m)", "extra_label", "customer=acme").requireComplete(t), sumOfFoldable)
		require.InDelta(t, 1, testutil.ToFloat64(m.api.metrics.memberFolds), 0)
	})
}

func TestAFilterAppliesToTheBucket(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		blocks := []apitest.Block{blockOf("a", "n1")}
		for i, customer := range customers {
			series := seriesAt(strings.Join(append(customerPairs(customer), "job", "1", "i", customer), " "), 21*oneDay, 20*oneDay)
			blocks[0].Series = append(blocks[0].Series, series)
			blocks = append(blocks, blockOf(customer, "n1", series))
			blocks[i+1].ID = idOfAge(time.Duration(3+i) * time.Hour)
		}
		b := newCluster(t, 3, apitest.NewGateway(t, blocks...))
		for _, tenant := range append([]string{"a"}, customers...) {
			b.AddTenant(tenant)
		}
		m := b.members[0]
		requireValue(t, m, "a", countAll, 6)
		m.requireLikeOwnTenants("query", instant("count_over_time(m[30d])"))
		m.requireLookupsLikeOwnTenants()
	})
}

func TestAFilterIsAppliedOrRefused(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1, 1)
		b.writeCustomers(func() []sample { return []sample{{ms(0), 1}} })
		m := b.members[0]
		tenant := AllowFilters(m.api.Tenant("a"))
		for _, filter := range []string{
			"extra_label=", "extra_label=customer", "extra_label==acme", "extra_label=a=%ff", "extra_label=a=b;c", "extra_label[]=a=b", "extra_labels=a=b",
			"Extra_Label=a=b", "extra_filters[]=", "extra_filters[]={}", "extra_filters={a=", `extra_filters={""=""}`, "extra_filters[0]=plain",
			"extra_filters[]=plain&extra_filters[]=odd", "extra_filters[]=plain&extra_filters=odd", strings.Repeat("extra_label=a=b&", 101),
		} {
			require.Equal(t, http.StatusBadRequest, ask(t, tenant, "labels", filter).code, filter)
		}
		for filter, want := range map[string]string{
			"extra_label=customer=acme&extra_label=customer=other":                   `[]`,
			"extra_label=customer=acme&extra_filters[]=plain&extra_filters=plain":    `["plain"]`,
			`extra_label=customer=acme&extra_filters[]={__name__=~"only_.*",a!="b"}`: `["only_acme"]`,
		} {
			require.JSONEq(t, want, ask(t, tenant, "label/__name__/values", filter).requireComplete(t), filter)
		}
		all := m.api.AllTenants()
		require.JSONEq(t, `["a","acme"]`, ask(t, all, "label/tenant_id/values", "extra_label=customer=acme").requireComplete(t))
		require.Equal(t, http.StatusBadRequest, ask(t, all, "labels", "extra_label=tenant_id=a").code)
		require.Equal(t, http.StatusBadRequest, ask(t, tenant, "export/hidden", `extra_filters[]={password=~"a.*"}`).code)
		require.Contains(t, ask(t, tenant, "alerts", "extra_label=a=b").Error, "ALERTS")
	})
}

func TestAnEndpointRefusesFiltersByDefault(t *testing.T) {
	r := &http.Request{Form: url.Values{"extra_label": {"a=b"}}}
	_, err := new(API).readFilter(r, scope{}, endpoint{name: "new"}, nil)
	require.Equal(t, errUnfiltered, err)
}

// guessedCluster returns a cluster whose tenant a has a series of acme in a block that does not record its written names.
func guessedCluster(t *testing.T, newCluster clusterFunc) (*testCluster, tsdb.Key) {
	b := newCluster(t, 3, apitest.NewGateway(t, blockOf("a", "n1", seriesAt("customer acme exported_tenant_id x", 20*oneDay))))
	return b, b.AddTenant("a")
}

func TestHiddenSeriesDoNotDecideAGuessedLabelName(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		b, key := guessedCluster(t, newCluster)
		read := func() reply {
			return b.members[0].query("a", "count_over_time(m[30d])", "extra_label", "customer=acme")
		}
		alone := read()
		require.Contains(t, alone.requireComplete(t), `"tenant_id":"x"`)
		for _, name := range []string{"exported_tenant_id", "tenant_id"} {
			b.write(key, labels.FromStrings("__name__", "m", "customer", "other", name, "x"), sample{ms(0), 1})
			require.Equal(t, alone, read(), name)
		}
	})
}

func TestAFilterOnAGuessedLabelNameDoesNotChangeTheGuess(t *testing.T) {
	inBothWays(t, func(t *testing.T, newCluster clusterFunc) {
		b, key := guessedCluster(t, newCluster)
		b.write(key, labels.FromStrings("__name__", "m", "customer", "acme", "exported_tenant_id", "x"), sample{ms(0), 1})
		for _, filter := range []string{"tenant_id=x", "exported_tenant_id="} {
			got := b.members[0].query("a", "count_over_time(m[30d])", "extra_label", filter)
			require.Contains(t, got.requireComplete(t), `"result":[]`, filter)
		}
	})
}

func TestEachPieceOfAQueryIsFiltered(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		b.writeCustomers(elevenHours())
		form := overRange("sum(abs(plain))", 2000)
		whole, split := b.wholeAndSplit(form+customerFilters["acme"], 6000)
		require.Equal(t, whole.requireComplete(t), split.requireComplete(t))
		require.Greater(t, testutil.ToFloat64(b.members[0].api.metrics.pieces), 1.0)
		b.members[0].requireLikeOwnTenants("query_range", form)
	})
}

func TestAReducedSelectIsFiltered(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		b.writeCustomers(elevenHours())
		m := b.members[0]
		reduced := endpoint{name: "query", filters: true, handler: func(a *API, ctx context.Context, q *query, r *http.Request) (*response, error) {
			q.strategy.reduce = true
			return a.instant(ctx, q, r)
		}}
		handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			assert.NoError(t, m.api.respond(w, r, scope{tenant: "a"}, reduced))
		})
		for _, expr := range []string{`count(plain)`, `sort(sum by (job) (rate(plain[1h])))`, `quantile(0.9, {job!=""})`} {
			for _, customer := range customers {
				got := ask(t, handler, "query", instant(expr)+customerFilters[customer])
				require.Equal(t, m.query(customer, expr).requireComplete(t), got.requireComplete(t), "%s: %s", customer, expr)
			}
		}
	})
}
