package server

import (
	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/cluster/ruler/doubled"
)

// newDoubledMetrics builds the search for recorded metrics that a sender also writes.
func (n *Node) newDoubledMetrics() *doubled.Finder {
	return doubled.New(doubled.Config{
		Node:        n.cfg.Name,
		State:       n.Cluster.State,
		Now:         n.now,
		Definitions: n.Ruler.Definitions,
		Select:      prom.RuleReads{API: n.prom}.Select,
		Log:         n.component("rules"),
	})
}
