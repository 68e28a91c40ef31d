package admin

import (
	"testing"
	"time"

	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestRepeatedVerificationsShareARaftEntry(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := startNode(t, "n1")
		b.call("POST", "/cluster/init", `{"name":"test","replication_factor":3,"slots":16}`, 200)
		b.call("PUT", "/tenants/a", `{}`, 200)
		b.call("DELETE", "/tenants/a?now=true", "", 200)
		var v clusterstatus.Verification
		b.call("GET", "/cluster/verify", "", 200).as(&v)
		before, began := b.node.State().Revision(), time.Now()
		for range 5 { // repeated verifications must not each append a Raft entry
			b.call("GET", "/cluster/verify", "", 200).as(&v)
		}
		if most := before + uint64(time.Since(began)/checkEvery) + 1; b.node.State().Revision() > most {
			t.Errorf("revision %d, at most %d after five verifications", b.node.State().Revision(), most)
		}
		if v.Healthy || v.Cluster != "test" || len(v.Checks) < 10 {
			t.Errorf("%+v", v)
		}
		stranger := startNode(t, "n2")
		stranger.refused("GET", "/cluster/verify", "", 503, "")
	})
}
