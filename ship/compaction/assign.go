package compaction

import (
	"github.com/cespare/xxhash/v2"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// ReadyNodes returns the live members to which tenants can be assigned.
func ReadyNodes(healths []*clusterpb.Health) (nodes []string) {
	for _, h := range healths {
		if h.GetReport().GetCatalogue().GetCompaction().GetReady() && health.HeardWithin(h, health.ContactTimeout(h)) {
			nodes = append(nodes, h.GetReport().GetNode())
		}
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
