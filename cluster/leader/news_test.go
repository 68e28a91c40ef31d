package leader

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/news"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// heartbeatSim simulates the heartbeats between a leader and its members, on a simulated clock.
type heartbeatSim struct {
	t     testing.TB
	now   time.Time
	fresh time.Duration
	heard map[string]time.Time
	all   []*clusterpb.Health
	news  news.News
	views map[string]*roster.View
	last  uint64 // version of the latest health list
	lists int    // how often the leader built the full health list
	sent  int    // total size of the heartbeat responses in bytes
}

func newHeartbeatSim(t testing.TB, members int) *heartbeatSim {
	p := &heartbeatSim{t: t, now: time.UnixMilli(1_800_000_000_000), fresh: 3 * time.Second, heard: map[string]time.Time{}, views: map[string]*roster.View{}}
	for i := range members {
		r := &clusterpb.Report{
			Node: fmt.Sprintf("node-%04d", i), StoreId: make([]byte, 16), CertificateCa: make([]byte, 32), TrustedCas: [][]byte{make([]byte, 32)},
			Version: "1.0.0", Address: "10.11.12.13:19391", Ready: true, Guards: &clusterpb.Guards{RaftFreeBytes: 1 << 40}, Process: ^uint64(0), StateHash: ^uint64(0),
		}
		p.all = append(p.all, &clusterpb.Health{Report: r, Role: state.RoleNonVoter})
		p.views[r.GetNode()] = &roster.View{Fresh: p.fresh}
	}
	p.all[0].Role = state.RoleLeader
	return p
}

func (p *heartbeatSim) list() []*clusterpb.Health {
	p.lists++
	out := make([]*clusterpb.Health, 0, len(p.all))
	for _, h := range p.all {
		h = &clusterpb.Health{Report: h.GetReport(), Role: h.GetRole(), LastContactMs: -1}
		if at, ok := p.heard[h.GetReport().GetNode()]; ok {
			h.LastContactMs = p.now.Sub(at).Milliseconds()
		}
		out = append(out, h)
	}
	return out
}

// second simulates one second, in which every member except the named silent one sends a
// heartbeat.
func (p *heartbeatSim) second(silent ...string) {
	p.t.Helper()
	for _, h := range p.all {
		name := h.GetReport().GetNode()
		p.now = p.now.Add(time.Second / time.Duration(len(p.all)))
		if len(silent) > 0 && silent[0] == name {
			continue
		}
		p.heard[name] = p.now
		v := p.views[name]
		members, list, changes := p.news.Tell(name, v.Known("node-0000", p.now), p.now, p.fresh, p.list)
		raw, err := proto.Marshal(&clusterpb.HeartbeatResponse{Members: members, List: list, Changes: changes})
		if err != nil {
			p.t.Fatal(err)
		}
		p.sent += len(raw)
		answer := &clusterpb.HeartbeatResponse{}
		if err := proto.Unmarshal(raw, answer); err != nil {
			p.t.Fatal(err)
		}
		v.Take(answer, p.now)
	}
}

// of returns the named member's health as another member sees it.
func (p *heartbeatSim) of(by, name string) *clusterpb.Health {
	p.t.Helper()
	for _, h := range p.views[by].Members(p.now) {
		if h.GetReport().GetNode() == name {
			return h
		}
	}
	return nil
}

func TestMembersHearAtOnceWhatHasChanged(t *testing.T) {
	testkit.Long(t)
	for _, size := range []int{3, 120} {
		p := newHeartbeatSim(t, size)
		last := fmt.Sprintf("node-%04d", size-1)
		for range 5 {
			p.second()
		}
		if h := p.of("node-0001", last); h.GetLastContactMs() < 0 || h.GetLastContactMs() > 3000 || !h.GetReport().GetReady() || len(p.views["node-0001"].Members(time.Now())) != size {
			t.Fatalf("%d members: %v", size, h)
		}
		for range 8 {
			p.second(last)
		}
		if h := p.of("node-0001", last); h.GetLastContactMs() < 7000 || h.GetLastContactMs() > 9500 {
			t.Errorf("%d members: a silent one was heard %d ms ago", size, h.GetLastContactMs())
		}
		p.second()
		p.second()
		p.second()
		if h := p.of("node-0001", last); h.GetLastContactMs() > 3000 {
			t.Errorf("%d members: one that is back was heard %d ms ago", size, h.GetLastContactMs())
		}
		changed := proto.CloneOf(p.all[size-1].GetReport())
		changed.Ready, changed.NotReadyReason = false, "its disk is full"
		p.all[size-1].Report = changed
		p.second()
		p.second()
		p.second()
		if h := p.of("node-0001", last); h.GetReport().GetReady() {
			t.Errorf("%d members: %v", size, h)
		}
		p.all = p.all[:size-1]
		p.second()
		p.second()
		p.second()
		if h := p.of("node-0001", last); h != nil {
			t.Errorf("%d members: a removed one is still told of: %v", size, h)
		}
	}
}

// BenchmarkHeartbeatsOfASecond measures the leader's cost of responding to one heartbeat from every
// member.
func BenchmarkHeartbeatsOfASecond(b *testing.B) {
	for _, size := range []int{30, 100, 1000} {
		b.Run(fmt.Sprintf("members=%d", size), func(b *testing.B) {
			var names []string
			for i := 2; i <= size; i++ {
				names = append(names, fmt.Sprintf("node-%04d", i))
			}
			f, p := newTestFacts(b, names...), newHeartbeatSim(b, size)
			for _, m := range f.st.Members() {
				f.reports(m.GetName(), func(r *clusterpb.Report) { proto.Merge(r, p.all[0].GetReport()); r.Node = m.GetName() })
			}
			p.views, p.all = nil, f.Healths()
			b.ResetTimer()
			for range b.N {
				p.answers(f.Healths)
			}
			b.ReportMetric(float64(p.sent)/float64(b.N)/1e6, "MB/s")
		})
	}
}

// TestHeartbeatsOfManyMembersStayCheap limits how often the leader builds the health list and how
// many bytes it sends.
func TestHeartbeatsOfManyMembersStayCheap(t *testing.T) {
	p := newHeartbeatSim(t, 1000)
	for _, h := range p.all {
		p.heard[h.GetReport().GetNode()] = p.now
	}
	const seconds = 3
	for range seconds {
		p.answers(p.list)
	}
	if p.lists > seconds*5 || p.sent > seconds*40<<20 {
		t.Errorf("in %d s the leader has listed all members %d times and sent %d MiB", seconds, p.lists, p.sent>>20)
	}
}

// answers builds the leader's responses to one second of heartbeats. Each member
// requests the full health list, instead of a delta, as often as a real member would.
func (p *heartbeatSim) answers(list func() []*clusterpb.Health) {
	for i, h := range p.all {
		p.now = p.now.Add(time.Second / time.Duration(len(p.all)))
		known := p.last
		if every := len(p.all) / 100; every < 2 || i%every == 0 {
			known = 0
		}
		members, number, changes := p.news.Tell(h.GetReport().GetNode(), known, p.now, p.fresh, list)
		raw, err := proto.Marshal(&clusterpb.HeartbeatResponse{Members: members, List: number, Changes: changes})
		if err != nil {
			p.t.Fatal(err)
		}
		p.sent, p.last = p.sent+len(raw), number
	}
}
