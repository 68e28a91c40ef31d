package server

import (
	"time"

	"github.com/muster-metrics/muster/ship/catalogue"
)

// newCatalogue opens this node's copy of the catalogue. The cluster membership is built later.
func (n *Node) newCatalogue() {
	n.Catalogue = &catalogue.Cache{
		Bucket:  n.bucket,
		Path:    n.DataDir.Join("catalogue.json.gz"),
		Cluster: n.uploads.Cluster,
		Timing:  n.cfg.Timing,
		Log:     n.component("ship"),
		Now:     func() time.Time { return n.Cluster.Time() },
		Doubt: func(c *catalogue.Catalogue, tenant string) error {
			return c.Doubt(tenant, n.bucket.ID(), n.Cluster.Health(), n.bucket.Markers()...)
		},
	}
	n.Catalogue.Open()
}
