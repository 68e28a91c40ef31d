package admin

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// errorAnswer is the JSON body of an error response.
type errorAnswer struct {
	Error, Field, Node, Since, Next string
	Voters, Missing                 []string
	Current                         map[string]any
}

func (b *testNode) refused(method, path, body string, code int, field string, header ...string) errorAnswer {
	b.t.Helper()
	var e errorAnswer
	b.call(method, path, body, code, header...).as(&e)
	if e.Error == "" || e.Field != field || e.Node != b.name {
		b.t.Errorf("%s %s %s: answer %+v, want field %q", method, path, body, e, field)
	}
	return e
}

func TestWithoutAClusterOnlyInitAndJoin(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := startNode(t, "n1")
		for _, path := range []string{"/cluster/status", "/cluster/members", "/tenants", "/rings", "/settings", "/tokens", "/cluster/status?consistency=local"} {
			if e := b.refused("GET", path, "", 503, ""); e.Next == "" || e.Voters != nil {
				t.Errorf("%s: %+v", path, e)
			}
		}
		b.refused("PUT", "/tenants/a", "{}", 503, "")
		b.refused("POST", "/tokens", `{"role":"viewer"}`, 503, "")
		b.refused("POST", "/cluster/join", `{}`, 400, "token")
		b.refused("POST", "/cluster/join", `{"token":"x"}`, 400, "address")
		b.refused("POST", "/cluster/join", `{"token":"x","address":"127.0.0.1:1"}`, 400, "token")
		b.refused("POST", "/cluster/init", `{"tenant_auth":"password"}`, 400, "tenant_auth")
		b.refused("POST", "/cluster/init", `{"replication_factor":9}`, 400, "replication_factor")
		b.refused("POST", "/cluster/init", `{"replicas":3}`, 400, "replicas")
		b.refused("POST", "/cluster/init", `{}`, 400, "If-Match", "If-Match", `"1"`)
		b.refused("POST", "/cluster/init?dry_run=true", `{"replication_factor":9}`, 400, "replication_factor")
		b.refused("POST", "/cluster/join?dry_run=true", `{"token":"x","address":"127.0.0.1:1"}`, 400, "token")
		b.call("POST", "/cluster/init?dry_run=true", `{"name":"prod"}`, 200)
		b.refused("GET", "/tenants", "", 503, "") // the dry run did not create a cluster

		r := b.call("POST", "/cluster/init", `{"name":"prod","replication_factor":1,"tenant_auth":"header","tenant_label":"team","join_tokens":3}`, 200)
		if got := r.keys(); !slices.Equal(got, []string{"cluster", "id", "join_tokens", "node"}) {
			t.Errorf("fields %v", got)
		}
		var made struct {
			Cluster, ID, Node string
			JoinTokens        []string `json:"join_tokens"`
		}
		r.as(&made)
		if made.Cluster != "prod" || made.Node != "n1" || len(made.ID) != 32 || len(made.JoinTokens) != 3 {
			t.Errorf("answer %+v", made)
		}
		var s struct {
			TenantAuth   string `json:"tenant_auth"`
			TenantLabel  string `json:"tenant_label"`
			ReplicaLabel string `json:"replica_label"`
		}
		b.call("GET", "/settings", "", 200).as(&s)
		if s.TenantAuth != "header" || s.TenantLabel != "team" || s.ReplicaLabel != "receive_replica" {
			t.Errorf("settings %+v", s)
		}
		b.refused("POST", "/cluster/init", `{}`, 409, "")
	})
}

func TestStatus(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		var st clusterstatus.Status
		r := b.call("GET", "/cluster/status", "", 200)
		r.as(&st)
		if got := r.keys(); !slices.Equal(got, []string{
			"cluster", "cluster_version", "failure_tolerance", "healthy", "id", "leader", "local", "maintenance", "nodes", "outlook", "raft", "revision", "rings", "spoken_version", "tolerance_advice",
		}) {
			t.Errorf("fields %v", got)
		}
		if !st.Healthy || st.Cluster != "test" || st.Leader != "n1" || st.FailureTolerance != 0 || st.Revision == 0 {
			t.Errorf("status %+v", st)
		}
		if len(st.Rings) != 1 || st.Rings[0] != (clusterstatus.RingStatus{Name: "default", Revision: st.Rings[0].Revision, ReplicationFactor: 1, Slots: 64}) || st.Rings[0].Revision == 0 {
			t.Errorf("rings %+v", st.Rings)
		}
		n := st.Nodes[0]
		if n.Name != "n1" || n.State != "active" || n.Role != "leader" || n.Lag != 0 || n.Slots != 64 || n.Version != "1.2.3" || n.Zone != "z" || n.Address != b.door.Addr().String() {
			t.Errorf("node %+v", n)
		}
		local := b.call("GET", "/cluster/status?consistency=local", "", 200)
		if local.header.Get("Muster-Revision") == "" || local.header.Get("Muster-Last-Contact") != "0" {
			t.Errorf("headers %v", local.header)
		}
		b.refused("GET", "/cluster/status?consistency=strong", "", 400, "consistency")
		b.refused("GET", "/rings?consistency=strong", "", 400, "consistency")
	})
}

func TestVersions(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		etag := b.call("PUT", "/tenants/a", `{}`, 200, "If-Match", `"0"`).header.Get("ETag")
		if e := b.refused("PUT", "/tenants/a", `{}`, 412, "version", "If-Match", "0"); e.Current["id"] != "a" {
			t.Errorf("current %v", e.Current)
		}
		b.refused("PUT", "/tenants/a", `{}`, 412, "version", "If-None-Match", "*")
		r := b.call("PUT", "/tenants/a", `{"retention":"1d"}`, 200, "If-Match", etag)
		stale := b.call("PUT", "/tenants/a", `{"retention":"2d"}`, 412, "If-Match", etag)
		var e errorAnswer
		stale.as(&e)
		if e.Current["retention"] != "1d" || stale.header.Get("ETag") != r.header.Get("ETag") {
			t.Errorf("current %v, ETag %s", e.Current, stale.header.Get("ETag"))
		}
		b.refused("DELETE", "/tenants/a", "", 412, "version", "If-Match", etag)
		b.refused("DELETE", "/tenants/none", "", 412, "version", "If-Match", etag)
		for _, match := range []string{"*", `W/"1"`, "one", "-1"} {
			b.refused("PUT", "/tenants/a", `{}`, 400, "If-Match", "If-Match", match)
		}
		b.refused("PUT", "/tenants/a", `{}`, 400, "If-None-Match", "If-None-Match", etag)
		for _, c := range []struct{ method, path, body string }{
			{"PUT", "/rings/default", `{"replication_factor":1}`},
			{"DELETE", "/rings/default", ""},
			{"PUT", "/settings", `{}`},
			{"PUT", "/cluster/members/n1", `{"weight":50}`},
			{"DELETE", "/cluster/members/n1", ""},
			{"POST", "/tenants/a/tokens", ""},
		} {
			if e := b.refused(c.method, c.path, c.body, 412, "version", "If-Match", "999999"); e.Current["version"] == nil {
				t.Errorf("%s: current %v", c.path, e.Current)
			}
		}
	})
}

func TestDryRunChangesNothing(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		before := b.node.State().Revision()
		r := b.call("PUT", "/tenants/a?dry_run=true", `{}`, 200)
		if !strings.Contains(r.text, `"dry_run":true`) || r.header.Get("ETag") != "" {
			t.Errorf("answer %s %v", r.text, r.header)
		}
		if r := b.call("POST", "/tokens?dry_run=true", `{"role":"admin"}`, 200); strings.Contains(r.text, "MUSTER1") {
			t.Errorf("a token that nothing knows: %s", r.text)
		}
		b.refused("PUT", "/tenants/a?dry_run=true", `{"limits":{"exemplars":-1}}`, 400, "limits.exemplars")
		b.refused("PUT", "/tenants/a?dry_run=true", `{}`, 412, "version", "If-Match", "7")
		b.refused("PUT", "/tenants/a?dry_run=maybe", `{}`, 400, "dry_run")
		b.refused("GET", "/tenants/a", "", 404, "")
		if after := b.node.State().Revision(); after != before {
			t.Errorf("revision %d, was %d", after, before)
		}
	})
}

func TestUnknownRoutesAndMethods(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		for path, code := range map[string]int{"/nothing": 404, "/cluster/verify": 405, "/settings": 405} {
			if r := ask(t, b.socket, "http://muster/api/v1"+path, http.MethodPost, ""); r.code != code {
				t.Errorf("%s: %d", path, r.code)
			}
		}
	})
}
