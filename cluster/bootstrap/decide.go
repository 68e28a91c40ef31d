package bootstrap

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// answer is what came from one address.
type answer struct {
	address string
	err     error
	said    *clusterpb.MeetResponse // nil with an error
}

// view is what a node has found out in one round.
type view struct {
	self    *clusterpb.BootstrapNode
	expect  int
	answers []answer
}

// step is what a node does next: one of these.
type step struct {
	join   []string // addresses of members of one cluster
	create bool     // this node is the founder
	free   bool     // the promise binds no more: the founder has given way to another one
	wait   string   // reason to do nothing
}

func waitFor(format string, args ...any) step { return step{wait: fmt.Sprintf(format, args...)} }

// decide is the rule of this package, see doc.go.
func decide(v view) step {
	if members, err := v.members(); err != nil {
		return step{wait: err.Error()}
	} else if len(members) > 0 {
		return step{join: members}
	}
	if silent := v.silent(); silent != "" {
		return step{wait: silent}
	}
	if copied := v.copied(); copied != "" {
		return step{wait: copied}
	}
	nodes := v.nodes()
	for i, n := range nodes[1:] {
		if n.GetName() == nodes[i].GetName() {
			return waitFor("two nodes are called %s, at %s and at %s: give one of them another --node-name", state.Quote(n.GetName()), nodes[i].GetAddress(), n.GetAddress())
		}
	}
	if len(nodes) < v.expect {
		return waitFor("%d of %d nodes are there: %s", len(nodes), v.expect, names(nodes))
	}
	if f := v.self.GetFounder(); f != nil && !sameStore(f, v.self) {
		return v.underPromise(nodes, f)
	}
	var founder *clusterpb.BootstrapNode
	for _, n := range nodes {
		awaited := slices.ContainsFunc(nodes, func(o *clusterpb.BootstrapNode) bool { return sameStore(o.GetFounder(), n) })
		if sameStore(n.GetFounder(), n) || awaited && n.GetFounder() == nil && n.GetCreates() {
			founder = n // it has begun already, or once had; if there are two, the first one prevails
			break
		}
		if founder == nil && n.GetCreates() {
			founder = n
		}
	}
	if founder == nil {
		return waitFor("no cluster was found, and %s create none: start them with --bootstrap-expect", names(nodes))
	}
	if sameStore(founder, v.self) || sameStore(v.self.GetFounder(), v.self) {
		return step{create: true}
	}
	return waitFor("%s creates the cluster", founder.GetName())
}

// underPromise decides for a node that waits for a founder.
func (v view) underPromise(nodes []*clusterpb.BootstrapNode, f *clusterpb.Founder) step {
	at := slices.IndexFunc(nodes, func(n *clusterpb.BootstrapNode) bool { return sameStore(n, f) })
	switch {
	case at < 0:
		return waitFor("%s at %s was to create the cluster, and another data directory answers there. If the former one is lost for good, run `muster cluster forget-founder` here", state.Quote(f.GetName()), f.GetAddress())
	case nodes[at].GetFounder() != nil && !sameStore(nodes[at].GetFounder(), f):
		return step{free: true}
	default:
		return waitFor("%s creates the cluster", f.GetName())
	}
}

// members are the addresses at which members of a cluster have answered.
func (v view) members() ([]string, error) {
	var out []string
	var first answer
	for _, a := range v.answers {
		switch {
		case a.said.GetClusterId() == "":
			continue
		case first.said != nil && a.said.GetClusterId() != first.said.GetClusterId():
			return nil, fmt.Errorf("%s belongs to cluster %s and %s to cluster %s: name the members of one of them in --join",
				first.address, state.Quote(first.said.GetClusterName()), a.address, state.Quote(a.said.GetClusterName()))
		}
		first = a
		out = append(out, a.address)
	}
	return out, nil
}

// silent says which addresses have not answered, and why; "" if all have.
func (v view) silent() string {
	var out []string
	for _, a := range v.answers {
		if a.err == nil {
			continue
		}
		text := fmt.Sprintf("no answer from %s: %v", a.address, a.err)
		if f := v.self.GetFounder(); f.GetAddress() == a.address {
			text += fmt.Sprintf(". %s there creates the cluster; if it is lost for good, run `muster cluster forget-founder` here", state.Quote(f.GetName()))
		}
		out = append(out, text)
	}
	return strings.Join(out, "; ")
}

// copied says which nodes have the same data directory, as machines that were made from one image;
// "" if none have.
func (v view) copied() string {
	seen := []*clusterpb.BootstrapNode{v.self}
	for _, a := range v.answers {
		for _, n := range seen {
			if sameStore(n, a.said.GetNode()) && n.GetAddress() != a.said.GetNode().GetAddress() {
				return fmt.Sprintf("%s and %s have copies of one data directory (store %x): stop both, and start them with empty ones", n.GetAddress(), a.said.GetNode().GetAddress(), n.GetStoreId())
			}
		}
		seen = append(seen, a.said.GetNode())
	}
	return ""
}

// nodes are all nodes without a cluster, by name. This one is among them if it is in a list
// of addresses, as a node must be that others join through.
func (v view) nodes() []*clusterpb.BootstrapNode {
	var out []*clusterpb.BootstrapNode
	if len(v.answers) == 0 {
		out = append(out, v.self)
	}
	for _, a := range v.answers {
		if !slices.ContainsFunc(out, func(n *clusterpb.BootstrapNode) bool { return sameStore(n, a.said.GetNode()) }) {
			out = append(out, a.said.GetNode())
		}
	}
	slices.SortFunc(out, order)
	return out
}

func names(nodes []*clusterpb.BootstrapNode) string {
	var out []string
	for _, n := range nodes {
		out = append(out, n.GetName())
	}
	return strings.Join(out, ", ")
}

// store is a node or a founder, which its data directory identifies.
type store interface {
	GetName() string
	GetStoreId() []byte
}

func sameStore(a, b store) bool {
	return len(a.GetStoreId()) > 0 && bytes.Equal(a.GetStoreId(), b.GetStoreId())
}

// order says which of two nodes is to be the founder: the lower one.
func order(a, b *clusterpb.BootstrapNode) int {
	return cmp.Or(strings.Compare(a.GetName(), b.GetName()), bytes.Compare(a.GetStoreId(), b.GetStoreId()))
}
