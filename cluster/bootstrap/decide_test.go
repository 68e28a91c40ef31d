package bootstrap

import (
	"errors"
	"strings"
	"testing"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func node(name, address string, change ...func(*clusterpb.BootstrapNode)) *clusterpb.BootstrapNode {
	n := &clusterpb.BootstrapNode{Name: name, StoreId: []byte("store of " + name), Address: address, Creates: true}
	for _, f := range change {
		f(n)
	}
	return n
}

func waitsFor(founder string) func(*clusterpb.BootstrapNode) {
	return func(n *clusterpb.BootstrapNode) {
		n.Founder = &clusterpb.Founder{Name: founder, StoreId: []byte("store of " + founder), Address: founder}
	}
}

func createsNone(n *clusterpb.BootstrapNode) { n.Creates = false }

func TestDecide(t *testing.T) {
	says := func(n *clusterpb.BootstrapNode) meetResult {
		return meetResult{address: n.GetAddress(), resp: &clusterpb.MeetResponse{Node: n}}
	}
	member := func(address, cluster string) meetResult {
		return meetResult{address: address, resp: &clusterpb.MeetResponse{ClusterId: cluster, ClusterName: cluster, Node: node(address, address)}}
	}
	silent := meetResult{address: "c", err: errors.New("no route")}
	for _, c := range []struct {
		name   string
		self   *clusterpb.BootstrapNode
		expect int
		others []meetResult
		want   string // expected action, or a substring of the reason to wait
	}{
		{"first of three", node("n1", "a"), 3, []meetResult{says(node("n2", "b")), says(node("n3", "c"))}, "create"},
		{"second of three", node("n2", "a"), 3, []meetResult{says(node("n1", "b")), says(node("n3", "c"))}, "n1 will create the cluster"},
		{"one is missing", node("n1", "a"), 3, []meetResult{says(node("n2", "b"))}, "2 of 3 nodes are present: n1, n2"},
		{"one is silent", node("n1", "a"), 2, []meetResult{says(node("n2", "b")), silent}, "no response from c: no route"},
		{"somebody is a member", node("n1", "a"), 3, []meetResult{member("b", "prod"), silent}, "join b"},
		{"two clusters", node("n1", "a"), 3, []meetResult{member("b", "prod"), member("c", "test")}, "list the members of only one cluster"},
		{"nobody may create one", node("n1", "a", createsNone), 0, nil, "start them with --bootstrap-expect"},
		{"the first may not create one", node("n2", "a"), 2, []meetResult{says(node("n1", "b", createsNone))}, "create"},
		{"two of one name", node("n1", "a"), 2, []meetResult{says(node("n1", "b", func(n *clusterpb.BootstrapNode) { n.StoreId = []byte("x") }))}, "--node-name"},
		{"a copied directory", node("n1", "a"), 2, []meetResult{says(node("n1", "b"))}, "copies of one data directory"},
		{"the founder has given way", node("n3", "a", waitsFor("n2")), 3, []meetResult{says(node("n2", "b", waitsFor("n1"))), says(node("n1", "c"))}, "free"},
		{"the founder's disk is lost", node("n3", "a", waitsFor("n2")), 2, []meetResult{says(node("n2", "b", func(n *clusterpb.BootstrapNode) { n.StoreId = []byte("new") }))}, "forget-founder"},
		{"somebody has begun", node("n1", "a"), 2, []meetResult{says(node("n2", "b", waitsFor("n2")))}, "n2 will create the cluster"},
	} {
		v := view{self: c.self, expect: c.expect, results: c.others}
		if len(c.others) > 0 {
			v.results = append([]meetResult{says(c.self)}, c.others...)
		}
		got := decide(v)
		text := got.wait
		switch {
		case got.create:
			text = "create"
		case got.free:
			text = "free"
		case got.join != nil:
			text = "join " + strings.Join(got.join, ",")
		}
		if !strings.Contains(text, c.want) {
			t.Errorf("%s: %q, want %q", c.name, text, c.want)
		}
	}
}
