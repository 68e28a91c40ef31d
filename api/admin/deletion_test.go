package admin

import (
	"testing"

	"github.com/muster-metrics/muster/scripts/testkit"
)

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
