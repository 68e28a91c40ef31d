package server

import (
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// newCatalogue opens this node's copy of the catalogue. The cluster membership is built later.
func (n *Node) newCatalogue() {
	n.Catalogue = &catalogue.Cache{
		Bucket: n.bucket, Path: n.DataDir.Join("catalogue.json.gz"), Cluster: n.uploads.Cluster, Timing: n.cfg.Timing, Log: n.component("ship"),
		Now: func() time.Time { return n.Cluster.Time() },
		Doubt: func(c *catalogue.Catalogue, tenant string) error {
			return c.Doubt(tenant, n.bucket.ID(), n.Cluster.Health())
		},
	}
	n.Catalogue.Open()
}

// catalogueStatus describes this node's catalogue for a heartbeat.
func (n *Node) catalogueStatus() *clusterpb.CatalogueStatus {
	out := &clusterpb.CatalogueStatus{}
	if c := n.Catalogue.Latest(); c != nil {
		out.ListedMs, out.Imports = c.ListedMs, c.Imports
	}
	return out
}
