package server

import (
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/holdings"
	"github.com/muster-metrics/muster/tsdb"
)

func (n *Node) newHoldingsExchange() *holdings.Exchange {
	return holdings.NewExchange(holdings.Config{
		Record:    n.Bucket.holdings,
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
	listed, doubt := n.Bucket.Catalogue.Current("")
	if doubt == nil && !n.ledger.Doubted() {
		return listed
	}
	return nil
}

// clusterHasBucket reports whether any member has or had a bucket.
func (n *Node) clusterHasBucket() bool {
	if n.Cluster.State().Cluster().GetBucketClaim() != nil || !n.ledger.LastUpload().IsZero() {
		return true
	}
	return slices.ContainsFunc(n.Cluster.Health(), func(h *clusterpb.Health) bool { return h.GetReport().GetHasBucket() })
}

// lacksSamplesOf implements ship.Config.Lacks.
func (b *Bucket) lacksSamplesOf(l *catalogue.Loss) bool {
	expired := b.holdings.ExpiredBefore(tsdb.Key{Tenant: l.Tenant, Incarnation: l.Owner}) > l.MinTime
	return b.holdings.Missed(&l.Block) || (expired && !l.WasYoung())
}
