package admin

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// olderNode is a fake node in a cluster with cluster version 1.
type olderNode struct{ Node }

func (olderNode) State() *state.State { return state.EmptyState() }

func TestDeletionInAnOlderClusterUsesNoNewFields(t *testing.T) {
	a := &tenantAPI{&api{node: olderNode{}}}
	for _, query := range []string{"", "?now=true"} {
		r := httptest.NewRequest(http.MethodDelete, "/api/v1/tenants/a"+query, nil)
		r.SetPathValue("id", "a")
		c, err := a.deleteTenant(r)
		ok(t, err)
		if d := c.command.GetDeleteTenant(); d.GetId() != "a" || d.GetNow() || len(d.GetReplicas()) > 0 || c.answer != nil {
			t.Errorf("%q: %v", query, c.command)
		}
	}
	if deletionDelayOf(state.EmptyState()) != nil {
		t.Error("it has a delay")
	}
}

func TestADeletionReportsWhatIsDeleted(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		b.call("PUT", "/tenants/a", `{}`, 200)
		var d deletionOutcome
		b.call("DELETE", "/tenants/a", "", 200).as(&d)
		if d.Until == "" || d.Revision == 0 || len(d.Unmeasured) > 0 {
			t.Errorf("%+v", d)
		}
		var c PutOutcome
		b.call("PUT", "/tenants/a?dry_run=true", `{}`, 200).as(&c)
		if c.EndedDeletion != d.Until {
			t.Errorf("a dry run says %+v", c)
		}
		b.call("POST", "/tenants/a/undelete", "", 200)
		b.call("DELETE", "/tenants/a?now=true", "", 200).as(&d)
		b.refused("POST", "/tenants/a/undelete", "", 404, "")
		b.refused("DELETE", "/tenants/a?now=perhaps", "", 400, "now")
		b.refused("DELETE", "/tenants/a?replicas=n1", "", 400, "replicas")
		b.call("PUT", "/settings", `{"deletion_delay":"3d"}`, 200)
		var s settingsObject
		b.call("GET", "/settings", "", 200).as(&s)
		if s.DeletionDelay == nil || *s.DeletionDelay != "3d" {
			t.Errorf("settings %+v", s.DeletionDelay)
		}
		b.refused("PUT", "/settings", `{"deletion_delay":"2y"}`, 400, "deletion_delay")
	})
}
