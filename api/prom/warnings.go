package prom

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
)

// warning is a message about samples that a result may lack, or whose values are uncertain.
type warning struct {
	cause cause.Code
	text  string
}

type warningList []warning

func (l *warningList) add(c cause.Code, text string) { *l = append(*l, warning{c, text}) }

func (l warningList) texts() (texts []string) {
	for _, w := range l {
		texts = append(texts, w.text)
	}
	return texts
}

func (l warningList) causes() (causes cause.Set) {
	for _, w := range l {
		causes = append(causes, w.cause)
	}
	return causes
}

// powerCut is a time range in which a store lost samples in a power failure that also hit the other
// replicas, so that no node has more samples than the query result contains.
type powerCut struct {
	store      ring.Store
	begin, end int64 // time range of the lost writes, in Unix milliseconds
}

// acceptedLoss holds the combined time range and the stores of the data losses that an operator has
// accepted and that affect a query result.
type acceptedLoss struct {
	period ring.Period
	stores []ring.Store
}

func (l *acceptedLoss) add(p coverage.Part) {
	if len(l.stores) == 0 {
		l.period = p.Period
	}
	l.period = ring.Period{Begin: min(l.period.Begin, p.Period.Begin), End: max(l.period.End, p.Period.End)}
	stores := p.Stores(coverage.Waived)
	if len(stores) == 0 {
		stores = p.Stores(coverage.Salvaged)
	}
	l.stores = append(l.stores, stores...)
	slices.Sort(l.stores)
	l.stores = slices.Compact(l.stores)
}

// gatewaySyncMs is how long a Store Gateway may take to load a block after its upload.
const gatewaySyncMs = int64(time.Hour / time.Millisecond)

// dropCause is the reason why a result may lack samples that a node has dropped for disk space.
type dropCause int

const (
	notRead   dropCause = iota // the samples are in the bucket, which was not read
	notLoaded                  // the bucket was read, but the samples were uploaded only recently
	discarded                  // the cluster had no bucket
)

var dropWarnings = [...]warning{
	notRead:   {cause.DroppedBlocks, "a node has dropped their blocks for disk space, and they were not read from the bucket; see --store-gateway.address or the setting history"},
	notLoaded: {cause.UploadsNotLoaded, "a node has dropped their blocks for disk space within the last hour, and the catalogue or the Store Gateway may not have loaded them yet"},
	discarded: {cause.DiscardedBlocks, "a node without a bucket has deleted their blocks to stay below --tsdb.retention.size"},
}

// droppedSamples holds, for each cause, the affected tenants and the end of the dropped times.
type droppedSamples [len(dropWarnings)]struct {
	tenants map[string]bool
	before  int64
}

func (d *droppedSamples) add(why dropCause, tenant string, before int64) {
	if d[why].tenants == nil {
		d[why].tenants = map[string]bool{}
	}
	d[why].tenants[tenant], d[why].before = true, max(d[why].before, before)
}

func (d *droppedSamples) warnings() (all warningList) {
	for why, one := range d {
		if len(one.tenants) == 0 {
			continue
		}
		noun := "tenant"
		if len(one.tenants) > 1 {
			noun = "tenants"
		}
		all.add(dropWarnings[why].cause, fmt.Sprintf("samples of %s %s before %s may be missing: %s",
			noun, state.ShortList(slices.Sorted(maps.Keys(one.tenants))), timeText(one.before), dropWarnings[why].text))
	}
	return all
}

// warnings returns the warnings about samples that no node has or whose value is uncertain. A
// response with such a warning is not marked as complete.
func (v completeness) warnings() (all warningList) {
	if len(v.powerCuts) > 0 {
		all.add(cause.PowerFailure, powerCutText(v.state, v.powerCuts))
	}
	if l := v.accepted; len(l.stores) > 0 {
		all.add(cause.AcceptedLoss, fmt.Sprintf("samples from %s to %s may be missing: an operator has accepted their loss at %s",
			timeText(l.period.Begin), timeText(l.period.End), storeNames(v.state, l.stores)))
	}
	if len(v.bucketLosses) > 0 {
		var periods []string
		for _, l := range v.bucketLosses {
			periods = append(periods, fmt.Sprintf("from %s to %s", timeText(l.GetBeginMs()), timeText(l.GetEndMs())))
		}
		all.add(cause.LostBeforeUpload, "samples may be missing from the bucket, because nodes lost data or power before the upload: "+state.ShortList(periods))
	}
	if v.undecided && v.tiedInBucket {
		all.add(cause.ConflictingValues, bucketConflictText(v.tiedSeries))
	}
	if v.undecided && (v.tiedOnNodes || !v.tiedInBucket) {
		all.add(cause.ConflictingValues, undecidedText(v.tiedSeries...))
	}
	if v.uploadsUnread {
		all.add(cause.UploadsNotLoaded, "samples may be missing: a node has left or lost samples, and the catalogue or the Store Gateway may not have loaded its last blocks yet")
	}
	if v.lostTenant {
		all.add(cause.LostTenant, "the tenant does not exist, but may have been lost when the cluster was recovered: too few of its former nodes have rejoined")
	}
	return slices.Concat(all, v.dropped.warnings(), v.bucketNotes)
}

// powerCutText returns the warning about samples lost in power failures. Machines that lost power
// at the same time are listed together.
func powerCutText(st *state.State, all map[powerCut]bool) string {
	type outage struct {
		begin, end int64
		stores     []ring.Store
	}
	var outages []outage
	for _, c := range slices.SortedFunc(maps.Keys(all), func(a, b powerCut) int { return cmp.Or(cmp.Compare(a.begin, b.begin), cmp.Compare(a.store, b.store)) }) {
		if last := len(outages) - 1; last >= 0 && c.begin <= outages[last].end {
			o := &outages[last]
			o.end, o.stores = max(o.end, c.end), append(o.stores, c.store)
			continue
		}
		outages = append(outages, outage{c.begin, c.end, []ring.Store{c.store}})
	}
	var parts []string
	for k, o := range outages {
		if k == maxParts {
			parts = append(parts, fmt.Sprintf("and %d more", len(outages)-k))
			break
		}
		slices.Sort(o.stores)
		parts = append(parts, fmt.Sprintf("from %s to %s (%s)", timeText(o.begin), timeText(o.end), storeNames(st, slices.Compact(o.stores))))
	}
	return "samples that were written in the last seconds before a power cut may be missing, and no node has them: " + strings.Join(parts, "; ")
}

func undecidedText(series ...string) string {
	return "replicas have different values for the same series and timestamp, and the result may contain a value that was refused: " +
		"no majority is known for " + strings.Join(series, ", ") + "; start the nodes that are not responding, or ask for a shorter range or fewer series"
}

func bucketConflictText(series []string) string {
	return "blocks in the bucket have different values for the same series and timestamp, such as in " + strings.Join(series, ", ") +
		": imports or backfills overlap, or replicas had no majority before their upload; undo one of the imports in `muster bucket imports`, or delete the samples"
}
