package admin

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// objects returns a hash of all API objects that an operator can change.
func (b *testNode) objects() string {
	b.t.Helper()
	h := sha256.New()
	for _, path := range []string{"/tenants?limit=1000", "/rings", "/settings", "/tokens", "/cluster/members", "/cluster/events", "/tenants/a/tokens"} {
		r := ask(b.t, b.socket, "http://muster/api/v1"+path, "GET", "")
		fmt.Fprintln(h, path, r.code, r.text)
	}
	return fmt.Sprintf("%x", h.Sum(nil))
}

var (
	longText   = strings.Repeat("x", 300)
	deepObject = strings.Repeat(`{"limits":`, 100) + "1" + strings.Repeat("}", 100)
)

// ringWith returns the JSON body of a valid ring with additional fields.
func ringWith(fields string) string { return `{"tenants":["x"],"replication_factor":1,` + fields + `}` }

// badInputs lists requests that must fail with 400, and the field that each error must name.
var badInputs = []struct{ method, path, body, field string }{
	// Fields that are unknown, duplicated, of the wrong type or case, or null where null is not
	// allowed.
	{"PUT", "/tenants/a", `{"retentoin":"1d"}`, "retentoin"},
	{"PUT", "/tenants/a", `{"Retention":"1d"}`, "Retention"},
	{"PUT", "/tenants/a", `{"limits":{"active_serie":1}}`, "limits.active_serie"},
	{"PUT", "/settings", `{"tenant_defaults":{"limits":{"colour":1}}}`, "tenant_defaults.limits.colour"},
	{"PUT", "/tenants/a", `{"retention":"1d","retention":"2d"}`, "retention"},
	{"PUT", "/tenants/a", `{"limits":{"exemplars":1,"exemplars":2}}`, "limits.exemplars"},
	{"PUT", "/tenants/a", `{"limits":{"exemplars":1},"limits":{}}`, "limits"},
	{"PUT", "/tenants/a", `{"limits":[1]}`, "limits"},
	{"PUT", "/tenants/a", `{"state":5}`, "state"},
	{"PUT", "/tenants/a", `{"limits":{"active_series":"5"}}`, "limits.active_series"},
	{"PUT", "/tenants/a", `{"retention":["1d"]}`, "retention"},
	{"PUT", "/settings", `{"query_concurrency":0.5}`, "query_concurrency"},
	{"PUT", "/rings/r", ringWith(`"tenants":"x"`), "tenants"},
	{"POST", "/rings", `{"rings":[{"name":"r","slotz":1}]}`, "rings.slotz"},
	{"POST", "/rings", `{"rings":[{"name":"r","slots":"8"}]}`, "rings.slots"},
	{"POST", "/rings", `{"rings":[{"name":"r","write_quorum":"most"}]}`, "rings[0].write_quorum"},
	{"POST", "/rings", `{"rings":[]}`, "rings"},
	{"PUT", "/tenants/a/ring", `{}`, "ring"},
	{"PUT", "/tenants/a/ring", `{"ring":"default","to":"x"}`, "to"},
	{"PUT", "/rings/r", `{"tenants":"x"}`, "tenants"},
	{"PUT", "/rings/r", `{"tenants":[1]}`, "tenants"},
	{"PUT", "/cluster/members/n1", `{"weight":true}`, "weight"},
	{"POST", "/tokens", `{"role":["admin"]}`, "role"},
	{"POST", "/tenants/a/tokens", `{"role":"admin"}`, "role"},
	// Invalid or out-of-range numbers.
	{"PUT", "/tenants/a", `{"limits":{"active_series":NaN}}`, "limits.active_series"},
	{"PUT", "/tenants/a", `{"limits":{"active_series":Infinity}}`, "limits.active_series"},
	{"PUT", "/tenants/a", `{"limits":{"active_series":1e400}}`, "limits.active_series"},
	{"PUT", "/tenants/a", `{"limits":{"active_series":9223372036854775807}}`, "limits.active_series"},
	{"PUT", "/tenants/a", `{"limits":{"active_series":99999999999999999999}}`, "limits.active_series"},
	{"PUT", "/tenants/a", `{"limits":{"active_series":1.5}}`, "limits.active_series"},
	{"PUT", "/tenants/a", `{"limits":{"active_series":-1}}`, "limits.active_series"},
	{"PUT", "/tenants/a", `{"retention":-1}`, "retention"},
	{"PUT", "/tenants/a", `{"retention":"-1d"}`, "retention"},
	{"PUT", "/tenants/a", `{"retention":"9999y"}`, "retention"},
	{"PUT", "/settings", `{"tenant_defaults":{"retention":-1}}`, "tenant_defaults.retention"},
	{"PUT", "/settings", `{"max_tenants":1e18}`, "max_tenants"},
	{"PUT", "/cluster/members/n1", `{"weight":4294967296}`, "weight"},
	{"PUT", "/cluster/members/n1", `{"weight":-1}`, "weight"},
	// Bodies that are not exactly one JSON object, or are too large.
	{"PUT", "/tenants/a", `[]`, "body"},
	{"PUT", "/tenants/a", `null`, "body"},
	{"PUT", "/tenants/a", `"a"`, "body"},
	{"PUT", "/tenants/a", `{`, "body"},
	{"PUT", "/tenants/a", `{"state":`, "state"},
	{"PUT", "/tenants/a", `{"state":"active"}}`, "body"},
	{"PUT", "/tenants/a", `{} {}`, "body"},
	{"PUT", "/tenants/a", `{"state":"active"} // so`, "body"},
	{"PUT", "/tenants/a", deepObject, "limits.limits"},
	{"PUT", "/tenants/a", `{"state":"` + strings.Repeat("x", 10<<20) + `"}`, "body"},
	{"PUT", "/settings", strings.Repeat(" ", 10<<20), "body"},
	{"POST", "/rings/default/plan", `{"add":["` + strings.Repeat("x", 10<<20) + `"]}`, "body"},
	// Invalid object names.
	{"PUT", "/tenants/a%2Fb", `{}`, "id"},
	{"PUT", "/tenants/..", `{}`, "path"},
	{"PUT", "/tenants/%2E%2E", `{}`, "path"},
	{"DELETE", "/tenants/.", ``, "path"},
	{"PUT", "/tenants/a%2F..%2Fb", `{}`, "path"},
	{"PUT", "/tenants//", `{}`, "path"},
	{"PUT", "/tenants/.a", `{}`, "id"},
	{"PUT", "/tenants/a%00b", `{}`, "id"},
	{"PUT", "/tenants/a%0Ab", `{}`, "id"},
	{"PUT", "/tenants/a%20b", `{}`, "id"},
	{"PUT", "/tenants/%C3%A4", `{}`, "id"},
	{"PUT", "/tenants/" + longText, `{}`, "id"},
	{"DELETE", "/tenants/" + longText, ``, "id"},
	{"GET", "/tenants/" + longText, ``, "id"},
	{"POST", "/tenants/a%2Fb/tokens", `{}`, "tenant"},
	{"PUT", "/tenants/a", `{"id":"b"}`, "id"},
	{"PUT", "/rings/" + longText, ringWith(`"slots":8`), "name"},
	{"PUT", "/rings/a%2Fb", ringWith(`"slots":8`), "name"},
	{"PUT", "/rings/a%07", ringWith(`"slots":8`), "name"},
	{"DELETE", "/rings/" + longText, ``, "name"},
	{"PUT", "/cluster/members/" + longText, `{"weight":1}`, "name"},
	{"PUT", "/cluster/members/n1", `{"zone":"a\u0000b"}`, "zone"},
	{"PUT", "/settings", `{"default_tenant":"a/b"}`, "default_tenant"},
	// Invalid ring definitions.
	{"PUT", "/rings/r", `{"tenants":["[a"],"replication_factor":1}`, "tenants"},
	{"PUT", "/rings/r", `{"tenants":["a-[z-"],"replication_factor":1}`, "tenants"},
	{"PUT", "/rings/r", `{"tenants":["a\\"],"replication_factor":1}`, "tenants"},
	{"PUT", "/rings/r", `{"tenants":[""],"replication_factor":1}`, "tenants"},
	{"PUT", "/rings/r", `{"tenants":["a/b*"],"replication_factor":1}`, "tenants"},
	{"PUT", "/rings/r", `{"tenants":["` + longText + `*"],"replication_factor":1}`, "tenants"},
	{"PUT", "/rings/r", `{"tenants":["a","a"],"replication_factor":1}`, "tenants"},
	{"PUT", "/rings/r", `{"replication_factor":1}`, "tenants"}, // invalid: only one ring may omit the tenant list and catch all tenants
	{"PUT", "/rings/r", ringWith(`"nodes":["n9"]`), "nodes"},
	{"PUT", "/rings/r", ringWith(`"nodes":["n1","n1"]`), "nodes"},
	{"PUT", "/rings/r", `{"tenants":["x"],"replication_factor":2,"nodes":["n1"]}`, "nodes"},
	{"PUT", "/rings/r", `{"tenants":["x"],"replication_factor":0}`, "replication_factor"},
	{"PUT", "/rings/r", `{"tenants":["x"],"replication_factor":-1}`, "replication_factor"},
	{"PUT", "/rings/r", ringWith(`"slots":12`), "slots"},
	{"PUT", "/rings/r", ringWith(`"write_quorum":"some"`), "write_quorum"},
	{"PUT", "/rings/default", `{"replication_factor":1,"slots":128}`, "slots"},
	{"POST", "/rings/default/plan", `{"weight":{"n9":1}}`, "weight"},
	{"POST", "/rings/default/plan", `{"weight":{"n1":1,"n1":2}}`, "weight.n1"},
	{"POST", "/rings/default/plan", `{"remove":["n1"]}`, "remove"},
	// Invalid query parameters and headers.
	{"GET", "/tenants?limit=0", ``, "limit"},
	{"GET", "/tenants?limit=1001", ``, "limit"},
	{"GET", "/tenants?limit=many", ``, "limit"},
	{"GET", "/tenants?with_token=some", ``, "with_token"},
	{"GET", "/tenants?after=a%2Fb", ``, "after"},
	{"GET", "/tenants?after=" + longText, ``, "after"},
	{"GET", "/cluster/events?since=yesterday", ``, "since"},
	{"GET", "/settings?consistency=strong", ``, "consistency"},
	{"PUT", "/tenants/b?dry_run=perhaps", `{}`, "dry_run"},
	{"PUT", "/tenants/b?dryrun=true", `{}`, "dryrun"},
	{"PUT", "/tenants/b?timeout=0", `{}`, "timeout"},
	{"PUT", "/tenants/b?timeout=1h", `{}`, "timeout"},
	{"PUT", "/tenants/b?timeout=soon", `{}`, "timeout"},
	{"DELETE", "/cluster/members/n1?force=perhaps", ``, "force"},
}

// Editors on Windows write a byte-order mark, so request bodies may start with one.
func TestABodyMayBeginWithAByteOrderMark(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		b.call("PUT", "/tenants/a", "\xef\xbb\xbf"+`{"retention":"30d"}`, 200)
		b.refused("PUT", "/tenants/b", "{\"retention\":\"30d\"}\n\xfc", 400, "body")
	})
}

// TestBadInput checks that invalid input fails with 400, names the field, and changes nothing.
func TestBadInput(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		b.call("PUT", "/tenants/a", `{"retention":"15d"}`, 200)
		before := b.objects()
		for _, c := range badInputs {
			r := ask(t, b.socket, "http://muster/api/v1"+c.path, c.method, c.body)
			var e errorAnswer
			if r.code != http.StatusBadRequest {
				t.Errorf("%s %s %.80s: %d %.200s", c.method, c.path, c.body, r.code, r.text)
				continue
			}
			r.as(&e)
			if e.Field != c.field || e.Error == "" || len(e.Error) > 700 {
				t.Errorf("%s %s %.80s: field %q, want %q: %.800s", c.method, c.path, c.body, e.Field, c.field, e.Error)
			}
		}
		for header, value := range map[string]string{"If-Match": `"five"`, "If-None-Match": `"5"`, requestHeader: "twelve"} {
			b.refused("PUT", "/tenants/b", `{}`, 400, header, header, value)
		}
		if b.objects() != before {
			t.Error("something was changed")
		}
	})
}
