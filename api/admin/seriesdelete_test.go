package admin

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const deleteSeriesOfA = "/tenants/a/admin/tsdb/delete_series"

// withTenantA runs a test on a cluster that has the tenant a.
func withTenantA(t *testing.T, test func(*testing.T, *testNode)) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		b.call("PUT", "/tenants/a", `{}`, 200)
		test(t, b)
	})
}

func (b *testNode) seriesDeletions(query string) (page struct {
	Deletions []SeriesDeletion
	Next      string
},
) {
	b.call("GET", "/series-deletions"+query, "", 200).as(&page)
	return page
}

func TestInvalidDeletionsDeleteNothing(t *testing.T) {
	withTenantA(t, func(t *testing.T, b *testNode) {
		for form, field := range map[string]string{
			"start=": "start", "end=": "end", "end": "end", "dry_run": "dry_run", "now=": "now", "now=perhaps": "now",
			"begin=5": "begin", "End=5": "End", "dry-run=true": "dry-run", "match=n": "match", "start=1&start=2": "start",
			"start=NaN": "start", "end=Inf": "end", "end=1700000000000": "end", "start=yesterday": "start", "start=5&end=4": "start",
			"start=9000000000": "start", "start=5;end=6": "query", "end=%zz": "query", strings.Repeat("match[]=m&", 10): "match[]",
		} {
			b.refused("POST", deleteSeriesOfA+"?match[]=m&"+form, "", 400, field)
			b.refused("PUT", deleteSeriesOfA+"?match[]=m", form, 400, field, "Content-Type", FormType)
		}
		for selector, want := range map[string]string{
			``: "is empty", `{}`: "empty label set", `{a=~".*"}`: "empty label set", `{a!="b"}`: "empty label set",
			`m{`: "invalid selector", `m[5m]`: "invalid selector", `m offset 1h`: "invalid selector", `{a=~"("}`: "invalid selector", `{a="\xff"}`: "UTF-8",
			`{a=~"` + strings.Repeat("[a-z]{1000}", 60) + `"}`: "too expensive",
			`{a="` + strings.Repeat("x", 5000) + `"}`:          "the limit is",
		} {
			require.Contains(t, b.refused("POST", deleteSeriesOfA+"?match[]=m&match[]="+url.QueryEscape(selector), "", 400, "match[]").Error, want)
		}
		b.refused("POST", deleteSeriesOfA, "", 400, "match[]")
		b.refused("POST", deleteSeriesOfA+"?match[]=m&end=9", "end=5", 400, "end", "Content-Type", FormType)
		for _, media := range []string{"", "application/json", "multipart/form-data; boundary=x"} {
			b.refused("POST", deleteSeriesOfA+"?match[]=m", "end=5", 400, "body", "Content-Type", media)
		}
		b.call("GET", deleteSeriesOfA+"?match[]=m", "", 405)
		b.call("POST", deleteSeriesOfA, "match[]=m&dry_run=true", 200, "Content-Type", FormType)
		require.Contains(t, b.call("POST", "/admin/tsdb/delete_series?match[]=m", "", 404).text, "/tenants/TENANT/")
		require.Empty(t, b.seriesDeletions("").Deletions)
	})
}

func TestARepeatedDeletionMakesOneRecord(t *testing.T) {
	withTenantA(t, func(t *testing.T, b *testNode) {
		header := []string{"Content-Type", FormType + "; charset=utf-8", requestHeader, strings.Repeat("a", 32)}
		for range 2 {
			r := b.call("POST", deleteSeriesOfA+"?match[]=m&start=0", `match[]={__name__=~".%2B"}&end=1.001`, 204, header...)
			all := b.seriesDeletions("").Deletions
			require.Len(t, all, 1)
			require.Equal(t, fmt.Sprint(all[0].ID), r.header.Get("Muster-Revision"))
			require.Equal(t, []string{`{__name__="m"}`, `{__name__=~".+"}`}, all[0].Selectors)
			require.Equal(t, "1970-01-01T00:00:00Z 1970-01-01T00:00:01.001Z", all[0].Start+" "+all[0].End)
		}
		b.call("POST", deleteSeriesOfA+"?match[]=m&start=0", "end=2", 400, header...)
	})
}

func TestOnlyOperatorsDeleteSeries(t *testing.T) {
	withTenantA(t, func(t *testing.T, b *testNode) {
		var tenant struct{ Token string }
		b.call("POST", "/tenants/a/tokens", "", 200).as(&tenant)
		address, client := b.https()
		post := func(path, token string, header ...string) int {
			return ask(t, client, address+"/api/v1"+path, "POST", "match[]=m", append(header, "Authorization", "Bearer "+token, "Content-Type", FormType)...).code
		}
		viewer, operator := b.token("viewer"), b.token("operator")
		for _, path := range []string{deleteSeriesOfA, "/tenants/a/series-deletions", "/tenants/a/series-deletions/1/undo", "/tenants/a/series-deletions/1/forget"} {
			require.Equal(t, 401, post(path, tenant.Token))
			require.Equal(t, 403, post(path, viewer))
			require.Equal(t, 403, post(path, operator, "Sec-Fetch-Site", "cross-site"))
			b.call("POST", path, "match[]=m", 403, "Content-Type", FormType, "Origin", "https://example.org")
		}
		require.Empty(t, b.seriesDeletions("").Deletions)
		require.Equal(t, 204, post(deleteSeriesOfA, operator))
	})
}

func TestOnlyAnErasedDeletionIsForgottenWithoutForce(t *testing.T) {
	withTenantA(t, func(t *testing.T, b *testNode) {
		var d DeletedSeries
		b.call("POST", "/tenants/a/series-deletions?match[]=m&now=true", "", 200).as(&d)
		path := fmt.Sprint("/tenants/a/series-deletions/", d.ID)
		b.call("POST", path+"/undo", "", 409)
		require.Contains(t, b.refused("POST", path+"/forget", "", 409, "deletion").Next, "--force")
		b.call("POST", path+"/forget?force=true&dry_run=true", "", 200)
		_, err := b.node.Propose(t.Context(), &clusterpb.Command{Change: &clusterpb.Command_ChangeDeletion{
			ChangeDeletion: &clusterpb.ChangeDeletion{Tenant: "a", Id: d.ID, Action: clusterpb.ChangeDeletion_NODES_ERASED},
		}})
		ok(t, err)
		testkit.Until(t, "erasure ends without a bucket", func() bool { return b.seriesDeletions("").Deletions[0].State == DeletionErased })
		st, withBucket := b.node.State(), append(b.node.Health(), &clusterpb.Health{Report: &clusterpb.Report{HasBucket: true}})
		require.Equal(t, DeletionErasedOnNodes, deletionProgress(st, withBucket, st.Tenant("a"), st.Tenant("a").GetDeletions().GetRecords()[0]).State)
		for range 2 {
			b.call("POST", path+"/forget", "", 200, requestHeader, strings.Repeat("a", 32))
		}
		b.call("POST", path+"/forget", "", 404)
	})
}

func TestAPageHasAllDeletionsOfItsTenants(t *testing.T) {
	withTenantA(t, func(t *testing.T, b *testNode) {
		b.call("PUT", "/tenants/b", `{}`, 200)
		for _, id := range []string{"b", "a", "a"} {
			b.call("POST", "/tenants/"+id+"/series-deletions?match[]=m", "", 200)
		}
		b.call("DELETE", "/tenants/a", "", 200)
		first := b.seriesDeletions("?limit=1")
		require.Len(t, first.Deletions, 2)
		second := b.seriesDeletions("?limit=1&after=" + first.Next)
		require.Len(t, second.Deletions, 1)
		require.Empty(t, second.Next)
	})
}

// seriesDeletions exercises the operations on deletions of series.
func (d *document) seriesDeletions(b *testNode) {
	const pattern, at = "/tenants/{id}/series-deletions", "/tenants/c/series-deletions"
	count := func(context.Context, string, [][]*labels.Matcher, int64, int64, func(labels.Labels) string) (map[string]int64, []string, error) {
		return map[string]int64{"m": 2}, []string{"samples may be missing"}, nil
	}
	defer b.swap(b.swap(New(b.node, Config{Name: b.name, CountSeries: count})))
	for _, method := range []string{"POST", "PUT"} {
		d.call(b, method, "/tenants/{id}/admin/tsdb/delete_series", "/tenants/c/admin/tsdb/delete_series?match[]=m&dry_run=true", "", 200)
	}
	var pending, final DeletedSeries
	d.call(b, "POST", pattern, at+"?match[]=m&start=5", "", 200).as(&pending)
	d.call(b, "POST", pattern, at+"?match[]=m&now=true", "", 200).as(&final)
	d.call(b, "GET", pattern, at, "", 200)
	d.call(b, "GET", "/series-deletions", "/series-deletions", "", 200)
	d.call(b, "POST", pattern+"/{deletion}/undo", fmt.Sprint(at, "/", pending.ID, "/undo"), "", 200)
	d.call(b, "POST", pattern+"/{deletion}/forget", fmt.Sprint(at, "/", final.ID, "/forget?force=true"), "", 200)
}

func TestADeletionWarnsOfADateWithoutSeparators(t *testing.T) {
	withTenantA(t, func(t *testing.T, b *testNode) {
		preview := func(start string) string {
			return b.call("POST", deleteSeriesOfA+"?match[]=m&dry_run=true&start="+start, "", 200).text
		}
		require.Contains(t, preview("20261201"), "start 20261201 is read as Unix time in seconds")
		require.NotContains(t, preview("900000000"), "Unix time")
	})
}
