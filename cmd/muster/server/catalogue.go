package server

import (
	"time"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/claim"
)

// newCatalogue builds this node's copy of the catalogue. The cluster membership is built later.
func (n *Node) newCatalogue(b *Bucket) *catalogue.Cache {
	return &catalogue.Cache{
		Bucket:   b.objects,
		Path:     n.DataDir.Join("catalogue.json.gz"),
		Cluster:  b.uploads.Cluster,
		Instance: b.uploads.Instance,
		Timing:   n.cfg.Timing,
		Log:      n.component("ship"),
		Now:      func() time.Time { return n.Cluster.Time() },
		ListsAlone: func() bool {
			st := n.Cluster.State()
			isSingle := len(st.Members()) == 1 && st.Member(n.cfg.Name) != nil
			return isSingle || st.Cluster().GetBucketClaim().GetOther() != nil
		},
		Doubt: func(c *catalogue.Catalogue, tenant string) error {
			if err := b.claim.Doubt(); err != nil {
				return err
			}
			return c.Doubt(tenant, b.objects.ID(), n.Cluster.ReportedHealth(), b.objects.Markers()...)
		},
	}
}

// catalogueForShipper returns the current catalogue once the shipper knows all tenants, or nil.
func (n *Node) catalogueForShipper() *catalogue.Catalogue {
	c, err := n.Bucket.Catalogue.Current("")
	if err != nil || !n.StateConfirmed.Load() || !n.Ready.replayed.Load() {
		return nil
	}
	return c
}

func (n *Node) newClaim(b *Bucket) *claim.Keeper {
	return claim.New(claim.Config{
		Node:      n.cfg.Name,
		Address:   n.cfg.Advertise,
		Cluster:   n.Cluster,
		Bucket:    b.objects,
		BucketID:  b.objects.ID,
		Location:  b.objects.Location,
		Catalogue: b.Catalogue,
		Directory: n.DataDir.Inode(),
		Renews:    func() bool { return n.StateConfirmed.Load() && n.Cleaner.IsLister() },
		Timing:    n.cfg.Timing,
		Log:       n.component("ship"),
	})
}
