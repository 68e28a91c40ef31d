package history

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// recentMs is the age up to which samples are normally not uploaded yet. Queries of these times work
// without a catalogue.
const recentMs = int64(3 * time.Hour / time.Millisecond)

// Plan holds the blocks that one read needs from the bucket, and afterwards what the read found. Times are
// Unix milliseconds.
type Plan struct {
	Tenant Tenant
	// Border is the time from which on the members have all samples that they uploaded.
	Border int64
	// Until is the latest time to read from the bucket.
	Until int64
	// OnMembers lists times before Border for which the result is only complete if the members still have
	// the blocks that they uploaded in the last hour.
	OnMembers []ring.Period
	// Warnings describe samples that may be missing.
	Warnings map[cause.Code]string
	// Infos do not make a result incomplete. The keys identify the kinds of message.
	Infos map[string]string

	period    ring.Period
	now       int64
	created   int64 // creation time of the tenant
	removed   int64 // see removedUntil and applyHoldings
	catalogue *catalogue.Catalogue
	needs     []need
	ignorable []string // the setting ignored_external_labels
	// unchecked is the reason why the read takes the gateways' blocks without a proof, or nil.
	unchecked error
	// essential is true if the read fails without the gateways. Otherwise their failure is a warning.
	essential bool
	// again plans the same read with the latest catalogue.
	again func() *Plan
	// missed is Holdings.Missed, or nil.
	missed func(*catalogue.Block) bool
}

// need is a block that must be read for a period.
type need struct {
	*catalogue.Block
	period ring.Period
	own    bool // whether the tenant's nodes uploaded all samples
	// salvage is true if only an accepted loss requires the block. The result has that loss's warning.
	salvage bool
	ignored []string // see findIgnored
}

// IsEmpty reports whether the read needs no block.
func (p *Plan) IsEmpty() bool { return len(p.needs) == 0 && p.unchecked == nil }

func (p *Plan) warn(kind cause.Code, format string, args ...any) {
	if p.Warnings[kind] == "" {
		p.Warnings[kind] = fmt.Sprintf(format, args...)
	}
}

// Plan decides which blocks a read of a tenant's period needs. It sends no request. The last argument
// returns the time of the tenant's oldest sample on this node, or math.MinInt64 if that is unknown.
func (c *Client) Plan(st *state.State, t *clusterpb.Tenant, period ring.Period, now int64, oldest func() int64) *Plan {
	p := &Plan{
		Tenant:  Tenant{ID: t.GetId(), Label: st.Settings().GetTenantLabel(), ReplicaLabel: st.Settings().GetReplicaLabel(), Cluster: st.Cluster().GetId(), incarnation: t.GetIncarnation()},
		removed: removedUntil(st, t, period, now), Until: period.Begin,
		Warnings: map[cause.Code]string{}, Infos: map[string]string{}, period: period, now: now, created: t.GetCreatedMs(),
		ignorable: st.Settings().GetIgnoredExternalLabels().GetNames(),
	}
	p.again = func() *Plan { return c.Plan(st, t, period, now, oldest) }
	p.Border = max(st.ExpiredBefore(t, now), p.removed)
	p.applyHoldings(c.holdings)
	if st.IsNameReused(t) {
		p.Tenant.NotBefore = max(p.created, 1)
	}
	var doubt error
	p.catalogue, doubt = c.catalogue.Current(t.GetId())
	blocks, lost := p.catalogue.Of(t.GetId()), acceptedLosses(st, t, period)
	for i := range blocks {
		if b := &blocks[i]; !b.Marked && b.CoveredBy.IsZero() && b.Period().Touches(period) && (c.allClusters || !p.skipOtherCluster(b)) {
			p.add(b, lost, oldest)
		}
	}
	p.warnMissing(st.Cluster(), st.TenantConfig(t).BucketRetention, func(probe *Plan, b *catalogue.Block) { probe.add(b, lost, oldest) })
	recent := now - recentMs
	old := period.Begin < max(p.Border, min(p.created, recent)) // whether any unknown block would be required
	switch {
	case doubt == nil:
		if period.Begin < max(p.Border, recent) {
			p.warnUnknown()
		}
		if p.catalogue.Revision < st.LastDeparture() && period.Begin < p.Border {
			p.OnMembers = append(p.OnMembers, ring.Period{Begin: period.Begin, End: min(period.End, p.Border-1)})
		}
	case old, len(p.needs) > 0, len(lost) > 0, errors.Is(doubt, catalogue.ErrMissedImport),
		period.Begin < recent && (!errors.Is(doubt, catalogue.ErrStale) || slices.ContainsFunc(blocks, p.isRecentlyForeign)),
		p.catalogue == nil && period.Begin < p.created && c.mayHave(period):
		if c.direct != nil {
			p.warn(cause.UnknownBlocks, "samples may be missing: the bucket may have unknown blocks: %v; see `muster cluster status`", doubt)
			break
		}
		// A stale catalogue still shows whether there are blocks from before the tenant's creation.
		p.essential = p.essential || period.Begin < p.Border || old && !errors.Is(doubt, catalogue.ErrStale)
		p.needs, p.unchecked, p.Until = nil, doubt, min(period.End, now)
		p.warn(cause.UnknownBlocks, "samples may be missing: the Store Gateways' blocks were not checked: %v; see `muster cluster status`", doubt)
	}
	return p
}

// HasImports reports whether the bucket has imported blocks of a tenant's period. The client may be nil.
func (c *Client) HasImports(t *clusterpb.Tenant, period ring.Period) bool {
	return c != nil && slices.ContainsFunc(c.catalogue.Latest().Of(t.GetId()), func(b catalogue.Block) bool {
		return b.Imported && b.Owner == t.GetIncarnation() && b.IsLive() && b.Period().Touches(period)
	})
}

// isRecentlyForeign reports whether a block shows that another system was still uploading for the tenant
// when the bucket was listed.
func (p *Plan) isRecentlyForeign(b catalogue.Block) bool {
	return b.Owner == 0 && !b.Marked && b.MaxTime > p.catalogue.ListedMs-2*recentMs
}

// skipOtherCluster reports whether another muster cluster has uploaded a block. Before the tenant's
// creation, that is probably a former cluster of the same tenant.
func (p *Plan) skipOtherCluster(b *catalogue.Block) bool {
	if !b.IsOfOtherCluster(p.Tenant.Cluster) {
		return false
	}
	const text = "blocks that the cluster %s uploaded for a tenant named %s were not read; see --store-gateway.all-clusters"
	if max(b.MinTime, p.period.Begin) < p.created {
		p.warn(cause.OtherCluster, "samples may be missing: "+text, b.Replica, p.Tenant.ID)
	} else if p.Infos["cluster"] == "" {
		p.Infos["cluster"] = fmt.Sprintf(text, b.Replica, p.Tenant.ID)
	}
	return true
}

// add adds the part of a block that the members may lack.
func (p *Plan) add(b *catalogue.Block, lost []ring.Period, oldest func() int64) {
	n := need{Block: b, own: b.Owner == p.Tenant.incarnation && !b.Imported}
	n.period, _ = coverage.Intersect(p.period, b.Period())
	if n.own && b.Replica != p.Tenant.Cluster && b.Form.Origins == exported.Guessed.Origins { // releases before 0.4.0 did not record what a former retention deleted
		first := oldest()
		n.own = first != math.MinInt64 && first <= n.period.Begin
	}
	switch {
	case n.own && slices.ContainsFunc(lost, n.period.Touches):
		n.salvage = n.period.Begin >= p.Border
	case n.own && p.missed != nil && p.missed(b):
		n.own = false
	case n.own:
		n.period.End = min(n.period.End, p.Border-1)
	case p.hidesAll(b):
		p.warnHidden(b)
		return
	case p.hides(b) && n.period.Begin < p.Tenant.NotBefore:
		p.warnHidden(b)
		n.period.Begin = p.Tenant.NotBefore
	}
	switch {
	case n.period.Begin > n.period.End:
	case b.Resolution > 0:
		p.warn(cause.OnlyDownsampled, "samples are missing: the bucket has only downsampled blocks of tenant %s for %s and possibly other times, which only a Thanos Querier reads; see the Compactor's --retention.resolution-raw", p.Tenant.ID, state.TimeText(n.period.Begin))
	default:
		p.needs, p.Until, p.essential = append(p.needs, n), max(p.Until, n.period.End), p.essential || !n.salvage
	}
}

// hides reports whether a block may have samples of a deleted tenant with the same ID.
func (p *Plan) hides(b *catalogue.Block) bool {
	return p.Tenant.NotBefore != 0 && b.Owner != p.Tenant.incarnation
}

// hidesAll reports whether no sample of a block may be read. A compaction gives a deleted tenant's
// samples a new block ID, and their timestamps can be later than the deletion.
func (p *Plan) hidesAll(b *catalogue.Block) bool {
	return p.hides(b) && (b.Owner != 0 && b.Owner < p.Tenant.incarnation || int64(b.ID.Time()) < p.Tenant.NotBefore)
}

// warnHidden warns about a block's hidden samples, unless they are known to belong to the deleted tenant.
func (p *Plan) warnHidden(b *catalogue.Block) {
	if b.Owner == 0 {
		p.warn(cause.FormerTenant, "samples may be missing: block %s and possibly others were not read before %s, because a deleted tenant was also named %s; if they belong to this tenant, pass copies to `muster bucket import`, and delete these blocks only after that has succeeded", b.ID, state.TimeText(p.Tenant.NotBefore), p.Tenant.ID)
	}
}

// isYoung reports whether a gateway may not have had time to load a block.
func (p *Plan) isYoung(n need) bool { return p.now-n.UploadedMs < catalogue.MaxAge.Milliseconds() }

// isOnMembers reports whether the members normally still have a block's samples.
func (p *Plan) isOnMembers(n need) bool {
	return n.own && !n.Compacted && p.isYoung(n) && n.period.Begin >= p.removed
}

// noteUnserved records the effect of the blocks that no gateway serves. The last argument holds the errors
// of failed gateways, which may have these blocks.
func (p *Plan) noteUnserved(unserved []need, failed error) error {
	var old []need
	for _, n := range unserved {
		switch {
		case n.salvage:
		case p.isOnMembers(n):
			p.OnMembers = append(p.OnMembers, n.period)
		case failed != nil:
			return failed
		case p.isYoung(n):
			p.warn(cause.UploadsNotLoaded, "samples may be missing: no Store Gateway serves %s yet, which was uploaded at %s", n, state.TimeText(n.UploadedMs))
		default:
			old = append(old, n)
		}
	}
	if len(old) == 0 {
		return nil
	}
	return fmt.Errorf("no Store Gateway serves %d of the %d required blocks, such as %s: %s", len(old), len(p.needs), old[0], UnservedAdvice)
}

// UnservedAdvice is the next step if no gateway serves a block.
const UnservedAdvice = "check the gateway's log, its bucket, --min-time and --max-time"

func (n need) String() string {
	return fmt.Sprintf("block %s of tenant %s (%s to %s)", n.ID, n.Tenant, state.TimeText(n.period.Begin), state.TimeText(n.period.End))
}
