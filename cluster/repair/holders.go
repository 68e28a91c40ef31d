package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// fault is a time range that could not be fetched completely from other stores, for one tenant and
// one span (slots that share an epoch).
type fault struct {
	key   tsdb.Key
	table *ring.Table // the tenant's slots, to which the slot numbers in span refer
	span  *ring.Span
	// revision identifies the copy assignment under which this store copies the
	// slots. It is 0 if the store is only one of their original replicas.
	revision uint64
	period   ring.Period
	verdict  coverage.Verdict
	// silent lists the nodes that may have the samples but have not delivered them.
	silent []string
}

// holderFetch copies one time window of the epochs that are being copied, from the other stores
// that have their samples. It fetches from one store at a time, and stops once the stores fetched from
// would be enough to give a query a complete result.
type holderFetch struct {
	*windowFetch
	self ring.Store
	// wanted returns the periods for which this store needs a tenant's samples in the
	// given slots and epoch.
	wanted  func(tsdb.Key, *ring.Span) []ring.Period
	sources []peer
	strays  []stray
	// announced holds the nodes whose heartbeats had confirmed, when the fetch started, that they
	// no longer write to the epochs being copied. Closing an epoch is not enough: until a replica has
	// confirmed this, it may still store an acknowledged sample.
	announced map[string]bool
	// copies holds, by source store and tenant, the source's own report of how complete its data
	// is. An entry is added once this store has all of the source's samples in the slots that were still
	// incomplete.
	copies map[peer]map[tsdb.Key]coverage.Copy
}

// disputedWindows is the number of recent windows that a target compares with every holder, not just a
// read quorum. A holder may still have a refused value there, which must be outvoted before a voter leaves.
const disputedWindows = 12

// fetchFromHolders fetches the samples of one time window that the wanted callback selects,
// including samples of deleted tenants that can be restored. It returns the ranges that remain
// incomplete and the errors of failed source stores. It skips the nodes in timedOut, and adds any
// node that times out.
func (h *fetcher) fetchFromHolders(ctx context.Context, st *state.State, window ring.Period, timedOut map[string]bool, wanted func(tsdb.Key, *ring.Span) []ring.Period) (faults []fault, failed error) {
	f := &holderFetch{
		windowFetch: &windowFetch{fetcher: h, st: st, minutes: diff.NewMinutes(diff.MinutesBetween(window.Begin, window.End)), timedOut: timedOut, forCopying: true},
		self:        h.self(st), wanted: wanted, sources: h.sourcesOf(st, window), copies: map[peer]map[tsdb.Key]coverage.Copy{},
	}
	f.announced, f.strays = announcedNodes(st, h.cfg.Health()), straysOf(st, f.self, window)
	var tenants []*clusterpb.Tenant
	st.WalkTenantsWithData(func(t *clusterpb.Tenant) { tenants = append(tenants, t) })
	tenants, faults = f.findFaults(tenants)
	all, isRecent := faults, time.Since(time.UnixMilli(window.End)) < disputedWindows*h.cfg.Window
	for _, p := range f.sources {
		compared := faults
		if isRecent {
			compared = all
		}
		if !slices.ContainsFunc(compared, func(one fault) bool { return one.span.Holds(p.store) }) {
			continue
		}
		if err := f.fetchFrom(ctx, p, compared); errors.Is(err, errLowDiskSpace) {
			return faults, err
		} else if err != nil {
			f.fail(p, err)
		}
		tenants, faults = f.findFaults(tenants)
	}
	return faults, errors.Join(f.errs...)
}

// announcedNodes maps each node to whether its heartbeat confirms that it has stopped writing to
// every epoch that is assigned to targets.
func announcedNodes(st *state.State, healths []*clusterpb.Health) map[string]bool {
	closed, nodes := uint64(0), map[string]bool{}
	for _, r := range st.AllRings() {
		for s := range r.Table.SpansWithTargets() {
			closed = max(closed, s.Closed)
		}
	}
	for _, h := range healths {
		nodes[h.GetReport().GetNode()] = h.GetReport().GetAnnounced() >= closed
	}
	return nodes
}

// sourcesOf returns the stores to fetch from, in order of preference. Stores that are being removed
// come first, because they have no other work and hold all the slots that must be copied from them.
// The order of the remaining stores rotates with the time window to spread the load.
func (h *fetcher) sourcesOf(st *state.State, window ring.Period) []peer {
	all := h.peers(st)
	if len(all) > 0 {
		first := int(max(window.Begin, 0)/h.cfg.Window.Milliseconds()+int64(h.self(st))) % len(all)
		all = slices.Concat(all[first:], all[:first])
	}
	stays := func(p peer) bool { return state.Eligible(st.Holder(p.store)) }
	leaving := slices.DeleteFunc(slices.Clone(all), stays)
	return slices.Concat(leaving, h.keptStores(st), slices.DeleteFunc(all, func(p peer) bool { return !stays(p) }))
}

// findFaults returns the tenants that are still incomplete given the stores fetched from so far,
// and their incomplete time ranges.
func (f *holderFetch) findFaults(tenants []*clusterpb.Tenant) (incomplete []*clusterpb.Tenant, faults []fault) {
	healths, now, expiry := f.cfg.Health(), f.cfg.clock().UnixMilli(), f.cfg.EarliestTime().UnixMilli()
	for _, t := range tenants {
		key, before, known := keyOf(t), len(faults), map[ring.Store][]coverage.Copy{}
		view := coverage.View{State: f.st, Now: now, Tenant: key.Tenant, Copies: func(s ring.Store) []coverage.Copy {
			if known[s] == nil {
				known[s] = f.copiesOf(s, key, healths)
			}
			return known[s]
		}}
		view.Skip = func(s *ring.Span) bool { return len(f.wanted(key, s)) == 0 } // skip the slots and epochs that other stores copy, which are the majority
		sources := coverage.UnexpiredSources(f.st, t, periodOf(f.minutes), now, expiry)
		faults = append(faults, f.strayFaults(t, sources, view)...)
		for _, source := range sources {
			if source.Kind != coverage.Epochs {
				continue
			}
			for _, part := range view.Faults(source) {
				for _, wanted := range f.wanted(key, part.Span) {
					if period, ok := coverage.Intersect(wanted, part.Period); ok {
						faults = append(faults, fault{key, source.Table(), part.Span, part.Span.Assigned(f.self), period, part.Verdict, f.silentNodes(view, part.Stores(coverage.Silent)...)})
					}
				}
			}
		}
		if len(faults) > before {
			incomplete = append(incomplete, t)
		}
	}
	return incomplete, faults
}

// silentNodes returns the nodes that hold a copy of one of the given stores and from which that
// copy has not been fetched.
func (f *holderFetch) silentNodes(view coverage.View, stores ...ring.Store) (nodes []string) {
	for _, s := range stores {
		for _, c := range view.Copies(s) {
			if m := f.st.Holder(c.Node); c.Silent && m != nil {
				nodes = append(nodes, m.GetName())
			}
		}
	}
	return nodes
}

// copiesOf describes how complete each copy of store s is: the original on the store's own node, and
// any copies that other nodes keep. A copy that has not been fetched is marked Silent, as if its node
// had not responded. The local store is evaluated in the same way as for a query.
func (f *holderFetch) copiesOf(s ring.Store, key tsdb.Key, healths []*clusterpb.Health) (copies []coverage.Copy) {
	if s == f.self {
		answer := read.StoreAnswer(nil, f.cfg.Data.Status(key))
		answer.Watermarks = f.cfg.Watermarks.Answer(key)
		own := coverage.CopyOf(s, answer, f.st.ReachOf(f.st.TenantWithData(key.Tenant)))
		own.Silent = own.Silent || !f.announced[f.cfg.Node]
		return []coverage.Copy{own}
	}
	if m := f.st.Holder(s); m != nil {
		copies = append(copies, f.copyOn(peer{m.GetName(), s, false}, key))
	}
	for _, c := range f.st.Store(s).GetCustodians() {
		// A node that is assigned to keep a removed node's store has no copy of it if the node is
		// reachable and its heartbeat does not list the store.
		p := peer{f.st.Holder(ring.Store(c)).GetName(), s, true}
		if h := health.Of(healths, p.node); slices.Contains(f.sources, p) || !health.HeardWithin(h, health.ContactTimeout(h)) || h.GetReport().GetReplaying() {
			copies = append(copies, f.copyOn(p, key))
		}
	}
	return copies
}

func (f *holderFetch) copyOn(p peer, key tsdb.Key) coverage.Copy {
	if c, ok := f.copies[p][key]; ok {
		return c
	}
	return coverage.Copy{Node: ring.Store(f.st.Member(p.node).GetStore()), Silent: true}
}

var errNotAnnounced = errors.New("node may still have writes to the closed epoch in flight")

// fetchFrom fetches from p the slots that are still incomplete according to faults and that p
// holds. A failure for one tenant does not affect the other tenants.
func (f *holderFetch) fetchFrom(ctx context.Context, p peer, faults []fault) error {
	if f.timedOut[p.node] {
		return errRecvTimeout
	}
	if !p.kept && !f.announced[p.node] {
		return errNotAnnounced
	}
	conn, err := f.cfg.Dial(ctx, p.node)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	node := ring.Store(f.st.Member(p.node).GetStore())
	f.copies[p] = map[tsdb.Key]coverage.Copy{}
	isOpenWindow := periodOf(f.minutes).End >= time.Now().UnixMilli() // chunks that are still growing always differ
	c := comparison{
		conn: f.withRecvTimeout(conn, p.node), minutes: f.minutes, chunksFirst: !isOpenWindow, isolateUnreadable: func(tsdb.Key) bool { return false },
		onCompared: func(key tsdb.Key, a *peerpb.StoreAnswer) {
			f.copies[p][key] = coverage.CopyOf(node, a, f.st.ReachOf(f.st.TenantWithData(key.Tenant)))
		},
	}
	if p.kept {
		c.kept = f.st.Store(p.store).GetId()
	}
	var errs []error
	for _, r := range f.requestsFor(p, faults) {
		c.slots = r.slots
		for part := range slices.Chunk(r.keys, tenantsPerRequest) {
			errs = append(errs, f.compare(ctx, c, part, copyGaps{}, func(d difference) error {
				err := f.fetchDifference(ctx, c, p, d)
				if errors.Is(err, errRecvTimeout) || errors.Is(err, errLowDiskSpace) {
					stop(err)
				}
				return err
			}))
		}
	}
	return cmp.Or(context.Cause(ctx), errors.Join(errs...))
}

// requestsFor returns the comparisons with p that cover the faults in the slots that p holds. Each tenant is in
// one comparison, which has the slots of all its routes. The minutes are not set.
func (f *holderFetch) requestsFor(p peer, faults []fault) []*request {
	var tables []*ring.Table
	keys, spans := map[*ring.Table][]tsdb.Key{}, map[*ring.Table]map[*ring.Span]bool{}
	for _, one := range faults {
		if !one.span.Holds(p.store) {
			continue
		}
		if spans[one.table] == nil {
			tables, spans[one.table] = append(tables, one.table), map[*ring.Span]bool{}
		}
		keys[one.table], spans[one.table][one.span] = append(keys[one.table], one.key), true
	}
	var tenants []tsdb.Key
	slots := map[tsdb.Key]ring.SlotSet{}
	for _, t := range tables {
		ofTable := t.SlotsOf(maps.Keys(spans[t]))
		for _, key := range slices.Compact(keys[t]) {
			if _, listed := slots[key]; !listed {
				tenants = append(tenants, key)
			}
			slots[key] = slots[key].Union(ofTable)
		}
	}
	var all requests
	for _, key := range tenants {
		all.add(slotMinutes{slots: slots[key]}, []tsdb.Key{key})
	}
	return all.list
}

// fetchDifference fetches the minutes whose checksums differ from p's, and writes separate blocks
// for each block time range.
func (f *holderFetch) fetchDifference(ctx context.Context, c comparison, p peer, d difference) error {
	for _, minutes := range f.windows(d.minutes) {
		c.minutes = f.minutes.Between(minutes[0], minutes[len(minutes)-1])
		if err := f.fetch(ctx, d.key, []source{{c, p, d.gaps}}); err != nil {
			return err
		}
	}
	return nil
}

// windowsOf splits a period into block windows, newest first.
func (h *fetcher) windowsOf(p ring.Period) (windows []ring.Period) {
	width := h.cfg.Window.Milliseconds()
	p.End = min(p.End, time.Now().Add(maxLookback).UnixMilli())
	for at := p.End / width * width; at+width > max(p.Begin, 0); at -= width {
		windows = append(windows, ring.Period{Begin: at, End: at + width - 1})
	}
	return windows
}

// faultError returns an error that describes the first time range that could not be fetched, and
// lists the nodes that any of the incomplete ranges is waiting for.
func faultError(faults []fault, failed error) error {
	var nodes []string
	for _, f := range faults {
		nodes = append(nodes, f.silent...)
	}
	slices.Sort(nodes)
	reason := "waiting for " + strings.Join(slices.Compact(nodes), ", ")
	if len(nodes) == 0 {
		reason = "the remaining copies may be missing samples; see `muster cluster accept-loss --dry-run`"
	}
	err := fmt.Errorf("%w for tenant %s from %s: %s", errTooFewReplicas, faults[0].key.Tenant, minuteText(diff.MinuteOf(faults[0].period.Begin)), reason)
	if failed != nil {
		return fmt.Errorf("%w (%w)", err, failed)
	}
	return err
}
