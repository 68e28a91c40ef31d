package server

import (
	"time"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/claim"
)

// newCatalogue opens this node's copy of the catalogue. The cluster membership is built later.
func (n *Node) newCatalogue() {
	n.Catalogue = &catalogue.Cache{
		Bucket:   n.bucket,
		Path:     n.DataDir.Join("catalogue.json.gz"),
		Cluster:  n.uploads.Cluster,
		Instance: n.uploads.Instance,
		Timing:   n.cfg.Timing,
		Log:      n.component("ship"),
		Now:      func() time.Time { return n.Cluster.Time() },
		ListsAlone: func() bool {
			st := n.Cluster.State()
			isSingle := len(st.Members()) == 1 && st.Member(n.cfg.Name) != nil
			return isSingle || st.Cluster().GetBucketClaim().GetOther() != nil
		},
		Doubt: func(c *catalogue.Catalogue, tenant string) error {
			if err := n.claim.Doubt(); err != nil {
				return err
			}
			return c.Doubt(tenant, n.bucket.ID(), n.Cluster.ReportedHealth(), n.bucket.Markers()...)
		},
	}
	n.Catalogue.Open()
}

// catalogueForShipper returns the current catalogue once the shipper knows all tenants, or nil.
func (n *Node) catalogueForShipper() *catalogue.Catalogue {
	c, err := n.Catalogue.Current("")
	if err != nil || !n.StateConfirmed.Load() || !n.Ready.replayed.Load() {
		return nil
	}
	return c
}

func (n *Node) newClaim() *claim.Keeper {
	return claim.New(claim.Config{
		Node:      n.cfg.Name,
		Address:   n.cfg.Advertise,
		Cluster:   n.Cluster,
		Bucket:    n.bucket,
		BucketID:  n.bucket.ID,
		Location:  n.bucket.Location,
		Catalogue: n.Catalogue,
		Directory: n.DataDir.Inode(),
		Renews:    func() bool { return n.StateConfirmed.Load() && n.Cleaner.IsLister() },
		Timing:    n.cfg.Timing,
		Log:       n.component("ship"),
	})
}
