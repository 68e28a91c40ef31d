package admin

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestTenants(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		b.refused("GET", "/tenants/a", "", 404, "")
		r := b.call("PUT", "/tenants/a", `{"retention":"15d","future_window":0,"limits":{"active_series":5,"exemplars":0}}`, 200)
		if got := r.keys(); !slices.Equal(got, []string{"applied", "pending", "revision"}) {
			t.Errorf("fields %v", got)
		}
		var out Outcome
		r.as(&out)
		if !slices.Equal(out.Applied, []string{"n1"}) || !strings.Contains(r.text, `"pending":[]`) {
			t.Errorf("answer %s", r.text)
		}
		if want := fmt.Sprintf("%q", fmt.Sprint(out.Revision)); r.header.Get("ETag") != want {
			t.Errorf("ETag %s, want %s", r.header.Get("ETag"), want)
		}

		got := b.call("GET", "/tenants/a", "", 200)
		want := fmt.Sprintf(`{"id":"a","state":"active","retention":"15d","future_window":"0s","limits":{"active_series":5,"exemplars":0},"ring":"default","version":%d,"created":`, out.Revision)
		if !strings.HasPrefix(got.text, want) || !strings.Contains(got.text, `"created_by":"local"`) || !strings.Contains(got.text, `"changed_by":"local","fsync_since":"`) || got.header.Get("ETag") != r.header.Get("ETag") {
			t.Errorf("tenant %s\nwant %s", got.text, want)
		}
		b.call("PUT", "/tenants/a", got.text, 200) // a GET response is a valid PUT body

		for field, body := range map[string]string{
			"retention":                     `{"retention":"-1d"}`,
			"out_of_order_window":           `{"out_of_order_window":"soon"}`,
			"future_window":                 `{"future_window":true}`,
			"limits.active_series":          `{"limits":{"active_series":-1}}`,
			"limits.samples_per_second":     `{"limits":{"samples_per_second":"many"}}`,
			"limits.label_names_per_series": `{"limits":{"label_names_per_series":1.5}}`,
			"state":                         `{"state":"deleted"}`,
			"start_timestamps":              `{"start_timestamps":"keep"}`,
			"shards":                        `{"shards":3}`,
			"id":                            `{"id":"b"}`,
			"retentoin":                     `{"retentoin":"1d"}`,
			"limits.limit":                  `{"limits":{"limit":1}}`,
			"body":                          `{"state":"active"} {}`,
		} {
			b.refused("PUT", "/tenants/a", body, 400, field)
		}
		b.refused("PUT", "/tenants/a", `[]`, 400, "body")
		b.refused("PUT", "/tenants/a", `{`, 400, "body")
		b.refused("PUT", "/tenants/-a", `{}`, 400, "id")
		b.refused("PUT", "/tenants/a", strings.Repeat(" ", maxBody+1), 400, "body")

		b.call("PUT", "/tenants/a", `{"state":"suspended"}`, 200)
		var tenant Tenant
		b.call("GET", "/tenants/a", "", 200).as(&tenant)
		if tenant.State != "suspended" || tenant.Retention != nil || tenant.Limits != nil {
			t.Errorf("a PUT replaces: %+v", tenant)
		}
		b.call("PUT", "/tenants/a", `{"start_timestamps":"zero_samples"}`, 200)
		b.call("GET", "/tenants/a", "", 200).as(&tenant)
		if tenant.StartTimestamps == nil || *tenant.StartTimestamps != "zero_samples" {
			t.Errorf("start timestamps: %+v", tenant)
		}
		for value, want := range map[string]shardsText{`4`: "4", `"8"`: "8", `"all"`: "all", `"auto"`: "auto"} {
			b.call("PUT", "/tenants/a", `{"shards":`+value+`}`, 200)
			b.call("GET", "/tenants/a", "", 200).as(&tenant)
			if tenant.Shards == nil || *tenant.Shards != want {
				t.Errorf("shards %s: %+v", value, tenant)
			}
		}
		b.call("DELETE", "/tenants/a", "", 200)
		b.refused("DELETE", "/tenants/a", "", 404, "")
		b.call("PUT", "/tenants/a", "", 200) // a deleted tenant can be recreated, even with an empty body
	})
}

func TestTenantPages(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		for i := range 7 {
			b.call("PUT", fmt.Sprintf("/tenants/t%d", i), `{}`, 200)
		}
		var seen []string
		after, pages := "", 0
		for {
			var page struct {
				Tenants []Tenant
				Next    string
			}
			b.call("GET", "/tenants?limit=3&after="+after, "", 200).as(&page)
			pages++
			for _, t := range page.Tenants {
				seen = append(seen, t.ID)
			}
			if page.Next == "" {
				break
			}
			after = page.Next
		}
		if got := strings.Join(seen, " "); got != "t0 t1 t2 t3 t4 t5 t6" || pages != 3 {
			t.Errorf("%s in %d pages", got, pages)
		}
		if r := b.call("GET", "/tenants?limit=7", "", 200); strings.Contains(r.text, "next") {
			t.Errorf("a page follows the last: %s", r.text)
		}
		if r := b.call("GET", "/tenants?after=t6", "", 200); r.text != `{"tenants":[]}` {
			t.Errorf("after the last: %s", r.text)
		}
		for _, limit := range []string{"0", "-1", "1001", "x"} {
			b.refused("GET", "/tenants?limit="+limit, "", 400, "limit")
		}
		b.call("POST", "/tenants/t2/tokens", `{}`, 200)
		b.call("POST", "/tenants/t5/tokens", `{"expires":"1h"}`, 200)
		var page struct {
			Tenants []Tenant
			Next    string
		}
		b.call("GET", "/tenants?with_token=true&limit=1", "", 200).as(&page)
		if len(page.Tenants) != 1 || page.Tenants[0].ID != "t2" || page.Next != "t2" {
			t.Errorf("the first with a token: %v", page)
		}
		page.Next = ""
		b.call("GET", "/tenants?with_token=true&after=t2", "", 200).as(&page)
		if len(page.Tenants) != 1 || page.Tenants[0].ID != "t5" || page.Next != "" {
			t.Errorf("the last with a token: %v", page)
		}
	})
}

func TestTenantTokens(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		b.refused("POST", "/tenants/a/tokens", "", 404, "")
		b.refused("GET", "/tenants/a/tokens", "", 404, "")
		b.call("PUT", "/tenants/a", `{}`, 200)
		var made struct{ ID, Tenant, Token string }
		r := b.call("POST", "/tenants/a/tokens", `{}`, 200)
		r.as(&made)
		if made.Tenant != "a" || !strings.HasPrefix(made.Token, "MUSTERT1."+made.ID+".") || r.header.Get("Cache-Control") != "no-store" {
			t.Errorf("answer %s", r.text)
		}
		b.refused("POST", "/tenants/a/tokens", `{"token":"mine"}`, 400, "token")
		list := b.call("GET", "/tenants/a/tokens", "", 200)
		if !strings.Contains(list.text, `"id":"`+made.ID+`"`) || strings.Contains(list.text, made.Token) {
			t.Errorf("list %s", list.text)
		}
		if text := b.call("GET", "/tenants/a", "", 200).text + b.call("GET", "/cluster/events", "", 200).text; strings.Contains(text, made.Token) {
			t.Error("the secret is shown again")
		}
		b.call("DELETE", "/tenants/a/tokens/"+made.ID, "", 200)
		b.refused("DELETE", "/tenants/a/tokens/"+made.ID, "", 404, "")
	})
}

func TestRelabellingRules(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		const rules = `[{"source_labels":["__name__"],"regex":"go_.*","action":"drop"},{"regex":"pod","action":"labeldrop"},` +
			`{"source_labels":["a","b"],"separator":"","modulus":8,"target_label":"shard","action":"hashmod"},{"target_label":"x","replacement":""}]`
		b.call("PUT", "/tenants/a", `{"relabel":`+rules+`}`, 200)
		var got Tenant
		reply := b.call("GET", "/tenants/a", "", 200)
		reply.as(&got)
		if !strings.Contains(reply.text, `"relabel":`+rules) || len(*got.Relabel) != 4 {
			t.Errorf("tenant %s", reply.text)
		}
		b.call("PUT", "/tenants/a", reply.text, 200)
		b.call("PUT", "/tenants/b", `{"relabel":[]}`, 200)
		if reply := b.call("GET", "/tenants/b", "", 200); !strings.Contains(reply.text, `"relabel":[]`) {
			t.Errorf("tenant %s", reply.text)
		}
		b.call("PUT", "/settings", `{"split_tenant_label":"team","tenant_defaults":{"relabel":[{"regex":"pod","action":"labeldrop"}]}}`, 200)
		for field, body := range map[string]string{
			"relabel[0].action":        `{"relabel":[{"action":"shout"}]}`,
			"relabel[1].regex":         `{"relabel":[{"target_label":"a"},{"target_label":"a","regex":"("}]}`,
			"relabel[0].source_labels": `{"relabel":[{"target_label":"a","source_labels":["\u0000",""]}]}`,
			"relabel[0]":               `{"relabel":[{"source_labels":["a"]}]}`, // the replace action needs a target_label
			"relabel":                  `{"relabel":"drop"}`,
			"relabel.colour":           `{"relabel":[{"colour":1}]}`,
			"relabel.regex":            `{"relabel":[{"regex":1}]}`,
		} {
			b.refused("PUT", "/tenants/c", body, 400, field)
		}
		b.refused("PUT", "/tenants/c", `{"relabel":[`+strings.Repeat(`{"target_label":"a"},`, 100)+`{"target_label":"a"}]}`, 400, "relabel")
		b.refused("PUT", "/tenants/c", `{"relabel":[{"target_label":"a","replacement":"`+strings.Repeat("x", 17<<10)+`"}]}`, 400, "relabel")
		b.refused("PUT", "/settings", `{"tenant_defaults":{"relabel":[{"modulus":1,"action":"hashmod"}]}}`, 400, "tenant_defaults.relabel[0]")

		var events struct{ Events []Event }
		b.call("GET", "/cluster/events", "", 200).as(&events)
		told := fmt.Sprint(events)
		for _, want := range []string{`drop source_labels="__name__" regex="go_.*"`, "{relabel  none}", "{split_tenant_label  team}"} {
			if !strings.Contains(told, want) {
				t.Errorf("no event tells %s: %s", want, told)
			}
		}
	})
}
