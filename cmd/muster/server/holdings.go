package server

import (
	"slices"

	"github.com/muster-metrics/muster/cmd/muster/holdings"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb"
)

func (n *Node) openHoldings() {
	n.holdings = holdings.Open(n.DataDir.Join("holdings.json"), n.ledger.LastUpload(), n.component("ship"))
}

func (n *Node) newHoldingsExchange() *holdings.Exchange {
	return holdings.NewExchange(holdings.Config{
		Record:    n.holdings,
		Members:   n.members,
		State:     n.Cluster.State,
		Health:    n.Cluster.Health,
		Catalogue: n.trustedCatalogue,
		Now:       n.now,
		Timing:    n.cfg.Timing,
	})
}

// trustedCatalogue implements holdings.Config.Catalogue.
func (n *Node) trustedCatalogue() *catalogue.Catalogue {
	listed, doubt := n.Catalogue.Current("")
	if doubt == nil && !n.ledger.Doubted() {
		return listed
	}
	return nil
}

// noteExpired implements tsdb.Config.Expiring.
func (n *Node) noteExpired(ends map[tsdb.Key]int64) {
	if n.holdings != nil {
		n.holdings.NoteExpired(ends)
	}
}

// clusterHasBucket reports whether any member has or had a bucket.
func (n *Node) clusterHasBucket() bool {
	if n.Cluster.State().Cluster().GetBucketClaim() != nil || !n.ledger.LastUpload().IsZero() {
		return true
	}
	return slices.ContainsFunc(n.Cluster.Health(), func(h *clusterpb.Health) bool { return h.GetReport().GetHasBucket() })
}

// lacksSamplesOf implements ship.Config.Lacks.
func (n *Node) lacksSamplesOf(l *catalogue.Loss) bool {
	expired := n.holdings.ExpiredBefore(tsdb.Key{Tenant: l.Tenant, Incarnation: l.Owner}) > l.MinTime
	return n.holdings.Missed(&l.Block) || (expired && !l.WasYoung())
}
