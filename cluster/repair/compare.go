package repair

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// tenantsPerRequest is the maximum number of tenants in one Digests request.
const tenantsPerRequest = 1000

// comparison holds the parameters for comparing digests with one other member, over the slots that
// both stores hold.
type comparison struct {
	conn    grpc.ClientConnInterface
	minutes diff.Minutes
	slots   ring.SlotSet
	// kept is the ID of the store to compare if that store belongs to a removed node and
	// the member holds a copy of its blocks. If it is nil, the member's own store is compared.
	kept []byte
	// chunksFirst compares chunk digests before sample digests; see scope.chunksFirst.
	chunksFirst       bool
	isolateUnreadable func(tsdb.Key) bool // whether to continue if the member cannot read a tenant; see scope.isolateUnreadable
	// onCompared, if not nil, is called for each tenant whose differences were handled without an
	// error.
	onCompared func(tsdb.Key, *peerpb.StoreAnswer)
}

// scope selects the tenants and slots to compare.
type scope struct {
	tenants map[string]bool // tenants to compare; nil means all
	// written is the period in which the samples to compare were written. Both compared
	// stores should have these samples in the slots that both held during that period.
	written ring.Period
	// stableSlotsOnly excludes slots that either store gained or gave up since the samples were
	// written, because that store has only some of the samples.
	stableSlotsOnly bool
	// To make a comparison cheaper, the slots can be divided into subsets: the parts field is their
	// number, and the turn field selects the subset to compare. If parts is 0, all slots are
	// compared.
	parts, turn int
	// acknowledged limits the repair to acknowledged samples that never reached this
	// store. A quorum of the other replicas has them, so a slot is skipped once enough replicas
	// that have lost no samples have been compared.
	acknowledged bool
	// chunksFirst compares checksums of encoded chunks, and decodes samples only for minutes in
	// which both stores have chunks and the chunks differ. Of the results, only difference.minutes
	// and difference.gaps are then meaningful.
	chunksFirst bool
	// isolateUnreadable reports whether a node's failure to read a tenant affects only that tenant,
	// whose samples then count as missing on that node. If it is nil, such a failure fails the
	// comparison with the entire replica.
	isolateUnreadable func(node, tenant string) bool
	// compared records the replicas that have been compared so far.
	compared comparedStores
}

// slotMinutes is a set of minutes together with the slots to compare in those minutes.
type slotMinutes struct {
	minutes diff.Minutes
	slots   ring.SlotSet
}

// divide returns the slots that stores a and b must compare, grouped with the minutes in which to
// compare them. The routes argument lists the rings to which the tenants were assigned over time.
func (s scope) divide(compared coverage.View, routes []route, a, b ring.Store, in diff.Minutes) (out []slotMinutes) {
	if s.stableSlotsOnly {
		return s.divideStable(routes, a, b, in)
	}
	times := withSampleTimes(s.written, in)
	for _, r := range routes {
		minutes := slices.DeleteFunc(slices.Collect(in.All()), func(n int64) bool { return n > diff.MinuteOf(r.newestSample) })
		if len(minutes) == 0 {
			continue
		}
		out = append(out, slotMinutes{diff.NewMinutes(minutes), r.table.WrittenTo(r.clip(s.written), func(span *ring.Span) bool {
			covered := s.acknowledged && compared.HasMissedWrites(span, a, times)
			return span.Replicas.Has(a) && span.Holds(b) && !covered
		})})
	}
	return disjoint(out)
}

// disjoint rearranges groups so that each series is in at most one, with all its minutes. The minutes of all groups
// must be prefixes of one list. A growing tenant has a route for each doubling of its shards, and each comparison
// scans its series.
func disjoint(groups []slotMinutes) (out []slotMinutes) {
	end := func(g slotMinutes) int64 { return periodOf(g.minutes).End }
	slices.SortStableFunc(groups, func(a, b slotMinutes) int { return cmp.Compare(end(b), end(a)) })
	var taken, wanted ring.SlotSet
	for i, g := range groups {
		wanted = wanted.Union(g.slots)
		if i+1 == len(groups) || end(groups[i+1]) != end(g) {
			out = append(out, slotMinutes{g.minutes, wanted.Without(taken)})
			taken = wanted
		}
	}
	return out
}

// divideStable groups the minutes by the set of slots in which both stores must have identical
// samples.
func (s scope) divideStable(routes []route, a, b ring.Store, in diff.Minutes) (out []slotMinutes) {
	now := time.Now().UnixMilli()
	slotsAt := func(t int64) ring.SlotSet { // late samples for a minute may have been written at any time until now
		return equalSlots(routes, a, b, ring.Period{Begin: min(t-clockSlack.Milliseconds(), now), End: now})
	}
	mint, maxt := in.Range()
	if len(routes) == 1 && routes[0].written.End == math.MaxInt64 { // if the tenant has stayed on one ring, the set of slots that both stores hold only grows over time
		if all := slotsAt(mint); bytes.Equal(all.Bits, slotsAt(maxt).Bits) {
			return []slotMinutes{{in, s.part(all)}}
		}
	}
	minutes, sets := map[string][]int64{}, map[string]ring.SlotSet{}
	for n := range in.All() {
		set := slotsAt(n * time.Minute.Milliseconds())
		key := string(set.Bits)
		minutes[key], sets[key] = append(minutes[key], n), set
	}
	for key, set := range sets {
		out = append(out, slotMinutes{diff.NewMinutes(minutes[key]), s.part(set)})
	}
	return out
}

func (s scope) part(all ring.SlotSet) ring.SlotSet {
	if s.parts == 0 {
		return all
	}
	parts := min(s.parts, all.Total) // the number of subsets divides the slot count, because both are powers of two
	return all.Where(func(slot int) bool { return slot%parts == s.turn%parts })
}

// compareWith compares per-minute sample checksums (digests) of the selected tenants with another
// member. It calls onDifference for each tenant whose digests differ, and returns the time ranges
// for which the member may have lost samples.
func (h *fetcher) compareWith(ctx context.Context, st *state.State, p peer, in diff.Minutes, sc scope, onDifference func(comparison, difference) error) (copyGaps, error) {
	conn, err := h.cfg.Dial(ctx, p.node)
	if err != nil {
		return nil, err
	}
	var kept []byte
	if p.kept {
		kept = st.Store(p.store).GetId()
	}
	var errs []error
	gaps := copyGaps{}
	isolateUnreadable := func(k tsdb.Key) bool { return sc.isolateUnreadable != nil && sc.isolateUnreadable(p.node, k.Tenant) }
	written, compare := sc.written, h.compare
	if sc.stableSlotsOnly {
		written, compare = written.Widen(clockSlack.Milliseconds()), h.compareWithSameDeletions
	}
	var all requests
	compared := sc.compared.view(st)
	for _, tenants := range h.tenantsByRoutes(st, in, written) {
		if sc.tenants != nil {
			tenants.keys = slices.DeleteFunc(tenants.keys, func(k tsdb.Key) bool { return !sc.tenants[k.Tenant] })
		}
		if sc.stableSlotsOnly { // skip expired samples: each replica deletes them at a different time, after uploading its blocks
			tenants.keys = h.withoutExpired(st, tenants.keys, in)
		}
		for _, group := range sc.divide(compared, tenants.routes, h.self(st), p.store, in) {
			all.add(group, tenants.keys)
		}
	}
	for _, r := range all.list {
		c := comparison{h.withRecvTimeout(conn, p.node), r.minutes, r.slots, kept, sc.chunksFirst, isolateUnreadable, nil}
		for part := range slices.Chunk(r.keys, tenantsPerRequest) {
			errs = append(errs, compare(ctx, c, part, gaps, func(d difference) error {
				if sc.stableSlotsOnly && isDropped(h.cfg.State(), d.key, in) { // dropped since st was read
					return nil
				}
				return onDifference(c, d)
			}))
		}
	}
	return gaps, errors.Join(errs...)
}

// difference describes the minutes in which a tenant's digests differ between this store and
// another replica.
type difference struct {
	key     tsdb.Key
	minutes []int64
	// shortfalls lists the minutes in which the other replica certainly has samples that are
	// missing from this store.
	shortfalls []shortfall
	// surplus lists the minutes in which this store certainly has samples that are missing from the
	// other replica.
	surplus []int64
	// disputed lists the minutes in which only values differ, or in which this store has recorded a tie.
	disputed []int64
	// gaps holds the time ranges for which the other replica reported that it may have
	// lost samples of the tenant.
	gaps []*peerpb.Interval
	// deletionsDiffer is true if the two digests may omit the samples of different deletions.
	deletionsDiffer bool
}

// shortfall is a lower bound on the number of samples missing in one minute.
type shortfall struct {
	minute  int64
	samples uint64
	copies  uint64 // the other replica's samples of this minute that it has fetched from further replicas
}

// notCompared is a placeholder in a replica's list of incomplete time ranges. It marks a tenant
// that was deleted before it could be compared, and delays the repair only if the tenant has been
// restored since.
var notCompared = &peerpb.Interval{MaxTime: math.MaxInt64 / 2}

// notReadable is a placeholder in a replica's list of incomplete time ranges. It marks a tenant
// that the replica currently cannot read.
var notReadable = &peerpb.Interval{MaxTime: math.MaxInt64 / 2}

// compare requests per-minute checksums (digests) of the given tenants from a member, and calls
// onDifference for each tenant whose digests differ from the local ones. It records in gaps the
// time ranges for which the member may have lost samples.
func (h *fetcher) compare(ctx context.Context, c comparison, keys []tsdb.Key, gaps copyGaps, onDifference func(difference) error) error {
	req := &peerpb.DigestsRequest{Times: timesOf(c.minutes), Slots: &peerpb.Slots{Total: uint32(c.slots.Total), Set: c.slots.Bits}, Store: c.kept, OfChunks: c.chunksFirst}
	req.Keepalives = true // remnant for 0.9.0
	for _, k := range keys {
		req.Tenants = append(req.Tenants, &peerpb.TenantKey{Tenant: k.Tenant, Incarnation: k.Incarnation})
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := peerpb.NewRepairClient(c.conn).Digests(ctx, req)
	if err != nil {
		return err
	}
	var errs []error
	var undecided []tsdb.Key
	for _, key := range keys {
		theirs, err := stream.Recv()
		for theirs.GetKeepalive() {
			theirs, err = stream.Recv()
		}
		if err != nil {
			return errors.Join(append(errs, err)...)
		}
		if lost := theirs.GetStore().GetGaps(); len(lost) > 0 {
			gaps[key] = lost
		}
		switch err = h.compareTenant(ctx, c, key, theirs, onDifference); {
		case err == nil:
			if c.onCompared != nil {
				c.onCompared(key, theirs.GetStore())
			}
		case errors.Is(err, errChunksDiffer):
			undecided = append(undecided, key)
		case h.isDeleted(key):
			gaps[key] = []*peerpb.Interval{notCompared}
		case theirs.GetError() != "" && c.isolateUnreadable(key):
			gaps[key] = []*peerpb.Interval{notReadable}
		default:
			errs = append(errs, fmt.Errorf("tenant %s: %w", key.Tenant, err))
		}
	}
	c.chunksFirst = false
	if len(undecided) > 0 {
		errs = append(errs, h.compare(ctx, c, undecided, gaps, onDifference))
	}
	return errors.Join(errs...)
}

// errChunksDiffer means that the chunk digests differ, and sample digests are needed to decide
// whether any samples are missing.
var errChunksDiffer = errors.New("chunk digests differ")

func (h *fetcher) isDeleted(key tsdb.Key) bool {
	return h.cfg.State().Tenant(key.Tenant).GetIncarnation() != key.Incarnation
}

func (h *fetcher) compareTenant(ctx context.Context, c comparison, key tsdb.Key, theirs *peerpb.TenantDigest, onDifference func(difference) error) error {
	if theirs.GetError() != "" {
		return errors.New(theirs.GetError())
	}
	if !wellFormed(theirs, c.minutes) || theirs.GetOfChunks() && !c.chunksFirst {
		return errors.New("malformed digest")
	}
	deletions := finalDeletions(h.cfg.State(), key, c.minutes)
	ours, err := digest(ctx, h.cfg.Data, key, c.minutes, c.slots, theirs.GetOfChunks())
	if err != nil {
		return err
	}
	d := diffDigests(key, ours, theirs)
	if theirs.GetOfChunks() && slices.ContainsFunc(d.minutes, func(n int64) bool { return ours[n].Samples > 0 }) {
		return errChunksDiffer
	}
	if len(d.minutes)+len(d.surplus) > 0 {
		d.deletionsDiffer = deletions != theirs.GetDeletions() || deletions != finalDeletions(h.cfg.State(), key, c.minutes)
		return onDifference(d)
	}
	return nil
}

// wellFormed reports whether a digest lists only requested minutes, in ascending order, with a
// sample count and a checksum for each.
func wellFormed(d *peerpb.TenantDigest, in diff.Minutes) bool {
	n := len(d.GetMinutes())
	isOptional := func(list []uint64) bool { return len(list) == 0 || len(list) == n }
	return len(d.GetSamples()) == n && len(d.GetSums()) == n && isOptional(d.GetValueSums()) && isOptional(d.GetCopies()) &&
		slices.IsSorted(d.GetMinutes()) && !slices.ContainsFunc(d.GetMinutes(), func(n int64) bool { return !in.Has(n) })
}

// diffDigests returns the difference between this store's digests and another replica's.
func diffDigests(key tsdb.Key, ours map[int64]diff.Digest, theirs *peerpb.TenantDigest) difference {
	d := difference{key: key, gaps: theirs.GetStore().GetGaps()}
	for i, n := range theirs.GetMinutes() {
		if own := ours[n]; own.Samples != theirs.Samples[i] || own.Sum != theirs.Sums[i] {
			d.minutes = append(d.minutes, n)
			if theirs.Samples[i] >= own.Samples {
				lack := shortfall{minute: n, samples: max(theirs.Samples[i]-own.Samples, 1)}
				if len(theirs.Copies) > 0 {
					lack.copies = theirs.Copies[i]
				}
				d.shortfalls = append(d.shortfalls, lack)
			}
			if theirs.Samples[i] <= own.Samples {
				d.surplus = append(d.surplus, n)
			}
		} else if own.Tied || len(theirs.ValueSums) > 0 && own.Values != theirs.ValueSums[i] {
			d.minutes, d.disputed = append(d.minutes, n), append(d.disputed, n)
		}
	}
	for n := range ours {
		if _, both := slices.BinarySearch(theirs.GetMinutes(), n); !both {
			d.surplus = append(d.surplus, n)
		}
	}
	return d
}

// timesOf converts a set of minutes to the millisecond intervals used in requests between members.
func timesOf(in diff.Minutes) (out []*peerpb.Interval) {
	const ms = int64(time.Minute / time.Millisecond)
	for n := range in.All() {
		if last := len(out) - 1; last >= 0 && out[last].MaxTime == n*ms-1 {
			out[last].MaxTime += ms
			continue
		}
		out = append(out, &peerpb.Interval{MinTime: n * ms, MaxTime: (n+1)*ms - 1})
	}
	return out
}
