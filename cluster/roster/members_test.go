package roster

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestAClockOffsetNeedsAMajority(t *testing.T) {
	const day = 24 * time.Hour
	now := time.UnixMilli(1_000_000_000)
	for _, c := range []struct {
		name    string
		offsets []time.Duration // clock offsets of the live members
		members int
		median  time.Duration
		agreed  bool
	}{
		{"nobody was heard", nil, 3, 0, false},
		{"a node by itself", []time.Duration{0}, 1, 0, true},
		{"a leader that has heard itself only", []time.Duration{0}, 3, 0, false},
		{"a leader that is a day ahead", []time.Duration{0, -day, -day - time.Second}, 3, -day, true},
		{"one of them is silent", []time.Duration{0, -time.Second}, 3, 0, true},
		{"two that differ", []time.Duration{0, day}, 2, day, false},
		{"two against two", []time.Duration{0, time.Second, day, day}, 4, day, false},
	} {
		h := NewContacts(3 * time.Second)
		for i, off := range c.offsets {
			h.Put(&clusterpb.Report{Node: fmt.Sprint(i), ClockMs: now.Add(off).UnixMilli()}, now, now)
		}
		if median, agreed := h.MedianOffset(now, c.members); median != c.median || agreed != c.agreed {
			t.Errorf("%s: median %v, agreed %t, want %v, %t", c.name, median, agreed, c.median, c.agreed)
		}
	}
}

func TestPeersSurviveARestart(t *testing.T) {
	path := t.TempDir() + "/peers.json"
	p := &addressBook{}
	p.open(path)
	members := []*clusterpb.Member{{Name: "b", Address: "b:1", Version: 4}, {Name: "a", Address: "a:1", Version: 3}}
	if err := p.Follow(members); err != nil {
		t.Fatal(err)
	}
	announced := func(node, address string, stamp int64) []*clusterpb.Announcement {
		return []*clusterpb.Announcement{{Node: node, Address: address, Stamp: stamp}}
	}
	for _, a := range [][]*clusterpb.Announcement{
		announced("b", "b:2", 7), announced("b", "b:0", 6), announced("b", "not an address", 9),
		announced("a", "a:0", 8), announced("c", "c:1", 9), // both addresses are ignored: node a is the local node, and node c is not a member
	} {
		if err := p.Learn("a", a); err != nil {
			t.Fatal(err)
		}
	}
	if stamp, err := p.Announce("a", "a:2", time.UnixMilli(5)); stamp != 5 || err != nil {
		t.Fatalf("stamp %d, %v", stamp, err)
	}
	if stamp, _ := p.Announce("a", "a:3", time.UnixMilli(2)); stamp != 6 {
		t.Errorf("stamp %d, want 6: it rises, whatever the clock says", stamp)
	}
	if stamp, _ := p.Announce("a", "a:3", time.UnixMilli(99)); stamp != 6 || len(p.Announcements()) != 2 {
		t.Errorf("stamp %d, want 6: the address is the same", stamp)
	}
	p = &addressBook{}
	p.open(path)
	if q, ok := p.Of("b"); !ok || q.Address != "b:2" {
		t.Errorf("b is at %v, want b:2: it said so itself", q)
	}
	if err := p.Follow(members); err != nil {
		t.Fatal(err)
	}
	if q, _ := p.Of("b"); q.Address != "b:2" {
		t.Errorf("b is at %v, want b:2: the state is older", q)
	}
	members[0].Version = 8
	if err := p.Follow(members); err != nil {
		t.Fatal(err)
	}
	if q, _ := p.Of("b"); q.Address != "b:2" {
		t.Errorf("b is at %v, want b:2: no other address was committed", q)
	}
	members[0].Address = "b:3"
	if err := p.Follow(members[:1]); err != nil {
		t.Fatal(err)
	}
	if q, _ := p.Of("b"); q.Address != "b:3" {
		t.Errorf("b is at %v, want b:3: the state is newer", q)
	}
	if _, ok := p.Of("a"); ok {
		t.Error("a, who is gone, is kept")
	}
	if !bytes.Equal([]byte(raftdir.ServerID("a.b", []byte{1, 2}, 0)), []byte("a.b/0102")) || raftdir.NodeName("a.b/0102") != "a.b" || raftdir.NodeName(raftdir.ServerID("a.b", []byte{1, 2}, 7)) != "a.b" {
		t.Error("a server's id is name/store")
	}
}

func TestTheMemberDoorDecidesByTheState(t *testing.T) {
	st := clustertest.InitialState(t)
	m := st.Member("n1")
	for want, c := range map[string]struct {
		name        string
		incarnation uint64
		key         []byte
	}{
		"":                                       {"n1", m.GetIncarnation(), m.GetKeyHash()},
		"has had a different key since revision": {"n1", m.GetIncarnation(), []byte("another")},
		"is incarnation":                         {"n1", m.GetIncarnation() - 1, m.GetKeyHash()},
		"is not a member at revision":            {"n2", st.Revision(), m.GetKeyHash()},
	} {
		err := authorizeByState(st, c.name, c.incarnation, c.key)
		if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s, incarnation %d: %v, want %q", c.name, c.incarnation, err, want)
		}
	}
	if err := authorizeByState(st, "n2", st.Revision()+1, nil); err != nil {
		t.Errorf("a node that joined at a later revision is refused: %v", err)
	}
}

func TestSightingsSurviveARestart(t *testing.T) {
	var s, later Sightings
	path := t.TempDir() + "/seen.json"
	at := time.UnixMilli(1_700_000_000_123)
	s.Saw("n2", at)
	s.SawLeader(at.Add(time.Second))
	s.Failed("n2", "refused")
	if s.Failure("n2") != "refused" {
		t.Error("the failure is forgotten")
	}
	if err := s.Save(path); err != nil {
		t.Fatal(err)
	}
	later.Load(path)
	later.Load(path + ".none")
	if !later.Last("n2").Equal(at) || !later.LastLeader().Equal(at.Add(time.Second)) {
		t.Errorf("n2 %s, leader %s", later.Last("n2"), later.LastLeader())
	}
	s.Saw("n2", at.Add(time.Minute))
	if s.Failure("n2") != "" {
		t.Error("a node that was heard failed before that")
	}
	if err := s.Save(t.TempDir() + "/gone/seen.json"); err != nil {
		t.Errorf("without a directory: %v", err)
	}
}
