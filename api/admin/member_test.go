package admin

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestMembersAndEvents(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		b.call("PUT", "/cluster/members/n1", `{"weight":200,"zone":"b"}`, 200)
		b.call("PUT", "/cluster/members/n1", `{"weight":150}`, 200)
		var m Member
		b.call("GET", "/cluster/members/n1", "", 200).as(&m)
		if m.Weight != 150 || m.Zone != "b" || m.State != "active" || len(m.Store) != 32 {
			t.Errorf("member %+v", m)
		}
		var list struct{ Members []Member }
		b.call("GET", "/cluster/members", "", 200).as(&list)
		if len(list.Members) != 1 || list.Members[0] != m {
			t.Errorf("members %+v", list)
		}
		b.refused("PUT", "/cluster/members/n1", `{"weight":0}`, 400, "weight")
		b.refused("PUT", "/cluster/members/n1", `{"address":"x:1"}`, 400, "address")
		b.refused("PUT", "/cluster/members/n9", `{"weight":1}`, 404, "")
		b.refused("GET", "/cluster/members/n9", "", 404, "")
		b.refused("DELETE", "/cluster/members/n1?force=perhaps", "", 400, "force")
		b.refused("DELETE", "/cluster/members/n1?force=true", "", 409, "") // removal is refused because n1 is the last member and is still responding

		var events struct{ Events []Event }
		b.call("GET", "/cluster/events", "", 200).as(&events)
		last := events.Events[len(events.Events)-1]
		if last.Action != "member changed" || last.Object != "n1" || last.Actor != "local" || last.Source != "unix socket" || last.Time == "" {
			t.Errorf("event %+v", last)
		}
		if want := []fieldChange{{"weight", "200", "150"}}; !slices.Equal(last.Changes, want) {
			t.Errorf("changes %+v, want %+v", last.Changes, want)
		}
		if events.Events[0].Action != "cluster created" {
			t.Errorf("first event %+v", events.Events[0])
		}
		for _, since := range []string{"1h", "7d", "2020-01-01T00:00:00Z"} {
			b.call("GET", "/cluster/events?since="+since, "", 200).as(&events)
			if len(events.Events) < 3 {
				t.Errorf("since %s: %d events", since, len(events.Events))
			}
		}
		if r := b.call("GET", "/cluster/events?since=2100-01-01T00:00:00Z", "", 200); r.text != `{"events":[]}` {
			t.Errorf("events of the future: %s", r.text)
		}
		b.refused("GET", "/cluster/events?since=yesterday", "", 400, "since")
	})
}

func TestTokens(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newCluster(t)
		var made struct{ ID, Role, Token, Expires string }
		b.call("POST", "/tokens", `{"role":"node"}`, 200).as(&made)
		if made.Role != "node" || made.Expires == "" || !strings.HasPrefix(made.Token, "MUSTER1.") {
			t.Errorf("node token %+v", made)
		}
		r := b.call("POST", "/tokens", `{"role":"viewer"}`, 200)
		r.as(&made)
		if !strings.Contains(r.text, `"expires":""`) {
			t.Errorf("a person's token expires never: %s", r.text)
		}
		b.call("POST", "/tokens", `{"role":"operator","expires":"30d"}`, 200)
		b.refused("POST", "/tokens", `{"role":"root"}`, 400, "role")
		b.refused("POST", "/tokens", `{}`, 400, "role")
		b.refused("POST", "/tokens", `{"role":"viewer","expires":"x"}`, 400, "expires")
		list := b.call("GET", "/tokens", "", 200)
		if !strings.Contains(list.text, `"id":"`+made.ID+`"`) || strings.Contains(list.text, made.Token) || strings.Contains(list.text, "hash") {
			t.Errorf("list %s", list.text)
		}
		b.call("DELETE", "/tokens/"+made.ID, "", 200)
		b.refused("DELETE", "/tokens/"+made.ID, "", 404, "")
	})
}
