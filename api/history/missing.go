package history

import (
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// warnMissing warns if the read would need a block that has vanished, or that is marked without a reason. retention is
// the tenant's bucket retention, and add adds a block to a plan.
func (p *Plan) warnMissing(cluster *clusterpb.Cluster, retention int64, add func(*Plan, *catalogue.Block)) {
	check := func(b *catalogue.Block, problem string) {
		if !b.Period().Touches(p.period) || !b.IsWithin(retention, p.now) || p.Warnings[cause.MissingBlock] != "" {
			return
		}
		probe := *p
		probe.needs = nil
		probe.Warnings = map[cause.Code]string{}
		add(&probe, b)
		if len(probe.needs) > 0 {
			p.warn(cause.MissingBlock, "samples may be missing: %s %s; see `muster cluster status`", probe.needs[0], problem)
		}
	}
	losses := p.catalogue.LossesOf(p.Tenant.ID)
	for i := range losses {
		if losses[i].Damage == "" && !losses[i].IsWithdrawn(cluster) { // the read of a damaged block fails
			check(&losses[i].Block, "is missing from the bucket")
		}
	}
	blocks := p.catalogue.Of(p.Tenant.ID)
	for i := range blocks {
		if b := &blocks[i]; b.Orphaned || (b.Marked && b.Mark.Reason == catalogue.Expired) {
			check(b, "still has a deletion mark")
		}
	}
}

// warnUnknown warns of a block whose tenant and times are unknown.
func (p *Plan) warnUnknown() {
	for _, id := range p.catalogue.Damaged {
		_, unreadable := slices.BinarySearchFunc(p.catalogue.Unreadable, id, ulid.ULID.Compare)
		switch {
		case !unreadable:
			p.warn(cause.DamagedBlock, "samples may be missing: the meta.json of block %s in the bucket is corrupt; see `muster cluster status`", id)
			return
		case p.period.Begin < int64(id.Time())+recentMs: // a block has no samples from long after its creation
			p.warn(cause.DamagedBlock, "samples may be missing: the meta.json of block %s in the bucket cannot be read; see `muster cluster status`", id)
			return
		}
	}
}
