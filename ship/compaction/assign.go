package compaction

import (
	"github.com/cespare/xxhash/v2"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// ReadyNodes returns the live members to which tenants can be assigned. It returns impaired members only if there
// are no others.
func ReadyNodes(healths []*clusterpb.Health) (nodes []string) {
	var impaired []string
	for _, h := range healths {
		switch r := h.GetReport(); {
		case !r.GetCatalogue().GetCompaction().GetReady():
		case health.Works(h):
			nodes = append(nodes, r.GetNode())
		case health.HeardWithin(h, health.ContactTimeout(h)):
			impaired = append(impaired, r.GetNode())
		}
	}
	if len(nodes) == 0 {
		return impaired
	}
	return nodes
}

// NodeFor returns the node that compacts a tenant, or "" if there is no node.
func NodeFor(nodes []string, tenant string) (chosen string) {
	var highest uint64
	for _, node := range nodes {
		if score := xxhash.Sum64String(node + "/" + tenant); score >= highest {
			chosen, highest = node, score
		}
	}
	return chosen
}
