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

// meetResult is the result of a bootstrap request to one address.
type meetResult struct {
	address string
	err     error
	resp    *clusterpb.MeetResponse // nil if the call failed
}

// view holds the information that a node collected in one bootstrap round.
type view struct {
	self    *clusterpb.BootstrapNode
	expect  int
	results []meetResult
}

// step is a node's next bootstrap action. Exactly one field is set.
type step struct {
	join   []string // addresses of the members of an existing cluster to join
	create bool     // whether this node should create the cluster as its founder
	free   bool     // whether to stop waiting for the node that was to create the cluster, because it has yielded to another node
	wait   string   // reason to wait until the next round
}

func waitFor(format string, args ...any) step { return step{wait: fmt.Sprintf(format, args...)} }

// decide chooses the next bootstrap step, following the rules in the package documentation.
func decide(v view) step {
	if members, err := v.members(); err != nil {
		return step{wait: err.Error()}
	} else if len(members) > 0 {
		return step{join: members}
	}
	if silent := v.describeUnreachable(); silent != "" {
		return step{wait: silent}
	}
	if copied := v.describeClones(); copied != "" {
		return step{wait: copied}
	}
	nodes := v.nodes()
	for i, n := range nodes[1:] {
		if n.GetName() == nodes[i].GetName() {
			return waitFor("two nodes are named %s, at %s and at %s: give one of them another --node-name", state.Quote(n.GetName()), nodes[i].GetAddress(), n.GetAddress())
		}
	}
	if len(nodes) < v.expect {
		return waitFor("%d of %d nodes are present: %s", len(nodes), v.expect, names(nodes))
	}
	if f := v.self.GetFounder(); f != nil && !sameStore(f, v.self) {
		return v.stepAfterPromise(nodes, f)
	}
	var founder *clusterpb.BootstrapNode
	for _, n := range nodes {
		awaited := slices.ContainsFunc(nodes, func(o *clusterpb.BootstrapNode) bool { return sameStore(o.GetFounder(), n) })
		if sameStore(n.GetFounder(), n) || awaited && n.GetFounder() == nil && n.GetCreates() {
			founder = n // prefer a node that has already started to create the cluster; of two such nodes, the first by name wins
			break
		}
		if founder == nil && n.GetCreates() {
			founder = n
		}
	}
	if founder == nil {
		return waitFor("no cluster was found, and none of %s may create one: start them with --bootstrap-expect", names(nodes))
	}
	if sameStore(founder, v.self) || sameStore(v.self.GetFounder(), v.self) {
		return step{create: true}
	}
	return waitFor("%s will create the cluster", founder.GetName())
}

// stepAfterPromise chooses the next bootstrap action for a node that has promised to let another
// node create the cluster.
func (v view) stepAfterPromise(nodes []*clusterpb.BootstrapNode, f *clusterpb.Founder) step {
	at := slices.IndexFunc(nodes, func(n *clusterpb.BootstrapNode) bool { return sameStore(n, f) })
	switch {
	case at < 0:
		return waitFor("%s at %s was going to create the cluster, but a different data directory now responds there. If the original directory is permanently lost, run `muster cluster forget-founder` on this node", state.Quote(f.GetName()), f.GetAddress())
	case nodes[at].GetFounder() != nil && !sameStore(nodes[at].GetFounder(), f):
		return step{free: true}
	default:
		return waitFor("%s will create the cluster", f.GetName())
	}
}

// members returns the addresses at which cluster members responded, or an error if they belong to
// different clusters.
func (v view) members() ([]string, error) {
	var out []string
	var first meetResult
	for _, a := range v.results {
		switch {
		case a.resp.GetClusterId() == "":
			continue
		case first.resp != nil && a.resp.GetClusterId() != first.resp.GetClusterId():
			return nil, fmt.Errorf("%s belongs to cluster %s and %s to cluster %s: list the members of only one cluster in --join",
				first.address, state.Quote(first.resp.GetClusterName()), a.address, state.Quote(a.resp.GetClusterName()))
		}
		first = a
		out = append(out, a.address)
	}
	return out, nil
}

// describeUnreachable describes the addresses that did not respond and their errors, or returns "" if all
// responded.
func (v view) describeUnreachable() string {
	var out []string
	for _, a := range v.results {
		if a.err == nil {
			continue
		}
		text := fmt.Sprintf("no response from %s: %v", a.address, a.err)
		if f := v.self.GetFounder(); f.GetAddress() == a.address {
			text += fmt.Sprintf(". %s at that address is the cluster's founder; if it is permanently lost, run `muster cluster forget-founder` on this node", state.Quote(f.GetName()))
		}
		out = append(out, text)
	}
	return strings.Join(out, "; ")
}

// describeClones describes two nodes that have copies of the same data directory, such as machines cloned
// from one image. It returns "" if there are none.
func (v view) describeClones() string {
	seen := []*clusterpb.BootstrapNode{v.self}
	for _, a := range v.results {
		for _, n := range seen {
			if sameStore(n, a.resp.GetNode()) && n.GetAddress() != a.resp.GetNode().GetAddress() {
				return fmt.Sprintf("%s and %s have copies of one data directory (store %x): stop both, and start them with empty data directories", n.GetAddress(), a.resp.GetNode().GetAddress(), n.GetStoreId())
			}
		}
		seen = append(seen, a.resp.GetNode())
	}
	return ""
}

// nodes returns the responding nodes, sorted by name. The local node is included only if an address
// list contains it, because otherwise its peers could not join through it.
func (v view) nodes() []*clusterpb.BootstrapNode {
	var out []*clusterpb.BootstrapNode
	if len(v.results) == 0 {
		out = append(out, v.self)
	}
	for _, a := range v.results {
		if !slices.ContainsFunc(out, func(n *clusterpb.BootstrapNode) bool { return sameStore(n, a.resp.GetNode()) }) {
			out = append(out, a.resp.GetNode())
		}
	}
	slices.SortFunc(out, compareNodes)
	return out
}

func names(nodes []*clusterpb.BootstrapNode) string {
	var out []string
	for _, n := range nodes {
		out = append(out, n.GetName())
	}
	return strings.Join(out, ", ")
}

// store is implemented by the bootstrap messages that identify a node by its name and
// the ID of its data directory.
type store interface {
	GetName() string
	GetStoreId() []byte
}

func sameStore(a, b store) bool {
	return len(a.GetStoreId()) > 0 && bytes.Equal(a.GetStoreId(), b.GetStoreId())
}

// compareNodes orders nodes by name and store ID. The node that sorts first takes precedence in
// creating the cluster.
func compareNodes(a, b *clusterpb.BootstrapNode) int {
	return cmp.Or(strings.Compare(a.GetName(), b.GetName()), bytes.Compare(a.GetStoreId(), b.GetStoreId()))
}
