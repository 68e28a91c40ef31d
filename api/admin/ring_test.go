package admin

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestRings(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		got := b.call("GET", "/rings/default", "", 200)
		want := fmt.Sprintf(`{"name":"default","tenants":[],"replication_factor":1,"write_quorum":"majority","slots":64,"nodes":[],"version":%s,"created":"`, strings.Trim(got.header.Get("ETag"), `"`))
		if !strings.HasPrefix(got.text, want) || !strings.Contains(got.text, `"changed_by":"local"}`) {
			t.Errorf("ring %s", got.text)
		}
		b.call("PUT", "/rings/default", got.text, 200)
		b.call("PUT", "/rings/hard", `{"tenants":["a","b-*"],"replication_factor":1,"write_quorum":"all","slots":8,"nodes":["n1"]}`, 200)
		b.call("PUT", "/tenants/b-1", `{}`, 200)
		var tenant Tenant
		b.call("GET", "/tenants/b-1", "", 200).as(&tenant)
		if tenant.Ring != "hard" {
			t.Errorf("ring %s", tenant.Ring)
		}
		var list struct{ Rings []ringObject }
		b.call("GET", "/rings", "", 200).as(&list)
		if len(list.Rings) != 2 || list.Rings[1].Name != "hard" || list.Rings[1].WriteQuorum != "all" {
			t.Errorf("rings %+v", list.Rings)
		}
		var slots Slots
		r := b.call("GET", "/rings/hard/slots", "", 200)
		r.as(&slots)
		if slots.Name != "hard" || len(slots.Slots) != 8 || slots.Moving != 0 || slots.Short != 0 || slots.Slots[7].Slot != 7 ||
			!slices.Equal(slots.Slots[7].Replicas, []string{"n1"}) || slots.Slots[7].Changed == 0 {
			t.Errorf("slots %s", r.text)
		}
		for field, body := range map[string]string{
			"nodes":              `{"nodes":["n1"],"replication_factor":2}`,
			"replication_factor": `{"replication_factor":6,"tenants":["c"]}`,
			"write_quorum":       `{"write_quorum":"most"}`,
			"slots":              `{"slots":16,"replication_factor":1,"tenants":["a"]}`,
			"tenants":            `{"replication_factor":1}`,
			"name":               `{"name":"soft"}`,
			"tenant":             `{"tenant":"a"}`,
		} {
			b.refused("PUT", "/rings/hard", body, 400, field)
		}
		b.refused("GET", "/rings/none/slots", "", 404, "")
		b.refused("POST", "/rings/none/rebalance", "", 404, "")
		var done Outcome
		b.call("POST", "/rings/hard/rebalance", "", 200).as(&done)
		if !slices.Equal(done.Applied, []string{"n1"}) {
			t.Errorf("rebalanced: %+v", done)
		}
		b.call("DELETE", "/rings/hard", "", 200)
		b.refused("DELETE", "/rings/default", "", 409, "") // deleting the ring is refused because tenant b-1 would match no other ring
	})
}

func TestPlanShowsAndMovesNothing(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		b.call("PUT", "/rings/default", `{"replication_factor":1}`, 200)
		before := b.node.State().Revision()
		var p Plan
		b.call("POST", "/rings/default/plan", `{"add":["n2","n3"]}`, 200).as(&p)
		then := 0
		for _, n := range p.Nodes {
			then += n.Then
		}
		if p.Slots != 64 || len(p.Nodes) != 3 || then != 64 || p.Moves < 42 || p.Moves > 43 || p.Nodes[0].Now != 64 {
			t.Errorf("plan %+v", p)
		}
		b.call("POST", "/rings/default/plan", `{"add":["n2"],"weight":{"n2":300}}`, 200).as(&p)
		if p.Moves != 48 {
			t.Errorf("with three times the weight: %d moves", p.Moves)
		}
		b.call("POST", "/rings/default/plan", ``, 200).as(&p)
		if p.Moves != 0 {
			t.Errorf("a balanced ring moves %d", p.Moves)
		}
		b.call("POST", "/rings/default/plan", `{"add":["n2","n3","n4"],"zone":{"n2":"b","n3":"c","n4":"b"},"replication_factor":3}`, 200).as(&p)
		if p.Before.Nodes != 1 || p.Before.Two.Pairs != 0 || p.Steps != 132 || p.Rounds != 3 || p.MovedPercent != 68.75 || p.WriteQuorum != 2 {
			t.Errorf("with three replicas: %+v", p)
		}
		// n1 and n3 each hold 60 of the 64 slots, the limit of 1.25 times an even split. So 56 slots are on
		// both nodes and span all three zones.
		if a := p.After; a.Nodes != 4 || a.Apart != 56 || len(a.Zones) != 3 || a.Zones[0] != (ring.ZoneOutlook{Zone: "b", Nodes: 2, Replicas: 72, Below: 8}) || a.Two.Pairs != 6 || a.Two.Average != 50 || a.Two.Worst != 87.5 || !slices.Equal(a.Two.Names, []string{"n1", "n3"}) || a.ReplicaSets != 4 {
			t.Errorf("after that: %+v", a)
		}
		b.refused("POST", "/rings/default/plan", `{"zone":{"n9":"b"}}`, 400, "zone")
		b.refused("POST", "/rings/default/plan", `{"zone":{"n1":"a b"}}`, 400, "zone")
		b.refused("POST", "/rings/default/plan", `{"replication_factor":6}`, 400, "replication_factor")
		b.refused("POST", "/rings/default/plan", `{"remove":["n1"]}`, 400, "remove")
		b.refused("POST", "/rings/default/plan", `{"remove":["n9"]}`, 400, "remove")
		b.refused("POST", "/rings/default/plan", `{"add":["n1"]}`, 400, "add")
		b.refused("POST", "/rings/default/plan", `{"weight":{"n1":0}}`, 400, "weight")
		b.refused("POST", "/rings/none/plan", ``, 404, "")
		b.call("POST", "/rings/default/rebalance?dry_run=true", ``, 200).as(&p)
		if p.Slots != 64 || p.Moves != 0 {
			t.Errorf("dry run of a rebalance: %+v", p)
		}
		b.refused("POST", "/rings/none/rebalance?dry_run=true", ``, 404, "")
		b.refused("POST", "/rings/default/rebalance?dry_run=perhaps", ``, 400, "dry_run")
		if after := b.node.State().Revision(); after != before {
			t.Error("a plan changed the state")
		}
	})
}
