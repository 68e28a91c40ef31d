package leader

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// newAbsenceFacts returns the Facts of a cluster of n1 to n5, which hold the slots of a ring with
// three replicas.
func newAbsenceFacts(t *testing.T) testFacts {
	t.Helper()
	f := newTestFacts(t, "n2", "n3", "n4", "n5")
	put := &clusterpb.Command{Change: &clusterpb.Command_PutRing{PutRing: &clusterpb.PutRing{Name: "hard", Tenants: []string{"a"}, ReplicationFactor: 3, Slots: 8}}}
	f.st.PlanPlacement(put)
	f.apply(put)
	for _, m := range f.st.Members() {
		f.reports(m.GetName(), func(r *clusterpb.Report) { r.Ready = true })
		f.heardSince(m.GetName(), 2*time.Hour)
	}
	return f
}

// heardSince makes a member appear continuously live for the given duration.
func (f testFacts) heardSince(name string, long time.Duration) {
	c := f.heard.ByNode[name]
	c.Since = f.now.Add(-long)
	f.heard.ByNode[name] = c
}

func (f testFacts) set(change func(*clusterpb.Settings)) {
	f.t.Helper()
	s := state.DefaultSettings()
	change(s)
	f.apply(&clusterpb.Command{Change: &clusterpb.Command_PutSettings{PutSettings: &clusterpb.PutSettings{Settings: s}}})
}

// zones assigns the space-separated zones to the members, in order.
func (f testFacts) zones(zones string) {
	f.t.Helper()
	for i, zone := range strings.Fields(zones) {
		f.apply(&clusterpb.Command{Change: &clusterpb.Command_UpdateMember{UpdateMember: &clusterpb.UpdateMember{Name: f.st.Members()[i].GetName(), Zone: &zone}}})
	}
}

func TestWhoIsAwayForLong(t *testing.T) {
	for _, c := range []struct {
		what   string
		change func(testFacts)
		want   string
	}{
		{what: "all are heard"},
		{what: "n5 is silent for an hour", change: func(f testFacts) { f.silent("n5") }, want: "n5"},
		{what: "n5 was never heard by this leader", change: func(f testFacts) { delete(f.heard.ByNode, "n5") }, want: "n5"},
		{what: "two are silent", change: func(f testFacts) { f.silent("n4"); f.silent("n5") }, want: "n4 n5"},
		{what: "three are silent, and two are left for three replicas", change: func(f testFacts) { f.silent("n3"); f.silent("n4"); f.silent("n5") }},
		{what: "dead_after is longer", change: func(f testFacts) {
			f.silent("n5")
			f.set(func(s *clusterpb.Settings) { s.DeadAfterMs = 2 * time.Hour.Milliseconds() })
		}},
		{what: "the leader has only begun", change: func(f testFacts) {
			delete(f.heard.ByNode, "n5")
			f.heard.Began = f.now.Add(-time.Minute)
		}},
		{what: "maintenance", change: func(f testFacts) {
			f.silent("n5")
			f.set(func(s *clusterpb.Settings) { s.Maintenance = true })
		}},
		{what: "a whole zone is silent", change: func(f testFacts) { f.zones("a a a b b"); f.silent("n4"); f.silent("n5") }},
		{what: "one node of a zone is silent", change: func(f testFacts) { f.zones("a a a b b"); f.silent("n5") }, want: "n5"},
		{what: "a zone has one node", change: func(f testFacts) { f.zones("a a b b c"); f.silent("n5") }, want: "n5"},
		{what: "it was stopped by a drain and did not come back", change: func(f testFacts) { f.drain("n5", 1); f.silent("n5") }, want: "n5"},
		{what: "another one drains, and takes no slots", change: func(f testFacts) { f.drain("n3", 1); f.silent("n4"); f.silent("n5") }},
	} {
		t.Run(c.what, func(t *testing.T) {
			f := newAbsenceFacts(t)
			if c.change != nil {
				c.change(f)
			}
			var got []string
			for _, m := range f.st.Members() {
				if isAwayForLong(f.Facts, m) {
					got = append(got, m.GetName())
				}
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("away are %v, want %q", got, c.want)
			}
		})
	}
}

func TestWhenANodeThatWasAwayIsBack(t *testing.T) {
	lacks := &clusterpb.Repair{Minutes: 30}
	for _, c := range []struct {
		what   string
		change func(testFacts)
		want   bool
	}{
		{"it has everything", nil, true},
		{"it is silent", func(f testFacts) { f.silent("n5") }, false},
		{"it was never heard", func(f testFacts) { delete(f.heard.ByNode, "n5") }, false},
		{"it came a minute ago", func(f testFacts) { f.heardSince("n5", time.Minute) }, false},
		{"it came a minute ago, and dead_after is short", func(f testFacts) {
			f.heardSince("n5", time.Minute)
			f.set(func(s *clusterpb.Settings) { s.DeadAfterMs = 5000 })
		}, true},
		{"its tenants are not open", func(f testFacts) { f.reports("n5", nil) }, false},
		{"it fetches what it missed", func(f testFacts) {
			f.reports("n5", func(r *clusterpb.Report) { r.Ready, r.Repair = true, lacks })
		}, false},
		{"another one lacks samples", func(f testFacts) {
			f.reports("n4", func(r *clusterpb.Report) { r.Ready, r.Repair = true, lacks })
		}, true},
		{"another one knows what it missed", func(f testFacts) {
			id := f.st.Store(state.StoreOf(f.st.Member("n5").GetStore())).GetId()
			f.reports("n2", func(r *clusterpb.Report) { r.MissedStores = []*clusterpb.MissedStore{{Store: id, Minutes: 3}} })
		}, false},
		{"nobody has what it lacks", func(f testFacts) {
			f.reports("n5", func(r *clusterpb.Report) {
				r.Ready, r.Repair = true, &clusterpb.Repair{Minutes: 30, SinceMs: f.now.Add(-time.Hour).UnixMilli(), HeldUpBy: "n4 does not answer"}
			})
		}, true},
		{"it drains", func(f testFacts) { f.drain("n5", 1) }, false},
	} {
		t.Run(c.what, func(t *testing.T) {
			f := newAbsenceFacts(t)
			away := true
			f.apply(&clusterpb.Command{Change: &clusterpb.Command_UpdateMember{UpdateMember: &clusterpb.UpdateMember{Name: "n5", Away: &away}}})
			if c.change != nil {
				c.change(f)
			}
			if got := isBack(f.Facts, f.st.Member("n5")); got != c.want {
				t.Errorf("back is %t, want %t", got, c.want)
			}
		})
	}
}
