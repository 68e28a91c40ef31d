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

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// tenantsPerRequest bounds a request for digests.
const tenantsPerRequest = 1000

// comparison is with one other member, over the slots that both have.
type comparison struct {
	conn  grpc.ClientConnInterface
	in    diff.Minutes
	slots ring.SlotSet
	// kept is the id of a departed node's store that the member keeps; nil: it is its own.
	kept []byte
	// chunksFirst is scope.chunksFirst.
	chunksFirst bool
	isolates    func(tsdb.Key) bool // see scope
	// compared is called, unless it is nil, for each tenant whose differences were handled without an error.
	compared func(tsdb.Key, *peerpb.StoreAnswer)
}

// scope is which tenants and slots are compared.
type scope struct {
	tenants map[string]bool // nil: all
	// written is when the samples were written. Of slots that both stores had then, both have them.
	written ring.Period
	// lasting leaves out slots that a store got later, or has given away: it has a part only.
	lasting bool
	// parts divide the slots, and turn says which of them is compared; 0: all are.
	parts, turn int
	// acknowledged asks only for acknowledged samples that never came here. A quorum of the others has
	// them, so a slot is left out once enough of its replicas were compared that are whole.
	acknowledged bool
	// chunksFirst compares chunks, and decodes samples only if both stores have chunks of a minute and these
	// differ. Only the minutes and the gaps of a difference are meaningful then.
	chunksFirst bool
	// isolates says whether a tenant that a node cannot read counts as a gap of that tenant, instead of a
	// failure of the whole replica. nil: never.
	isolates func(node, tenant string) bool
	// heard are the replicas that were compared.
	heard answers
}

// slotsIn are minutes and the slots that are compared in them.
type slotsIn struct {
	minutes diff.Minutes
	slots   ring.SlotSet
}

// divide returns the slots that two stores compare for tenants with the given routes, and in which minutes.
func (s scope) divide(routes []route, a, b ring.Store, in diff.Minutes) (out []slotsIn) {
	if s.lasting {
		return s.divideLasting(routes, a, b, in)
	}
	whole := s.heard.whole(withTimes(s.written, in))
	for _, r := range routes {
		minutes := slices.DeleteFunc(slices.Collect(in.All()), func(n int64) bool { return n > diff.MinuteOf(r.newestSample) })
		if len(minutes) == 0 {
			continue
		}
		out = append(out, slotsIn{diff.NewMinutes(minutes), r.table.WrittenTo(r.clip(s.written), func(span *ring.Span) bool {
			backed := s.acknowledged && count(span.Replicas.Append(nil), whole) >= max(span.Replicas.Len()-span.Quorum, 1)
			return span.Replicas.Has(a) && span.Holds(b) && !backed
		})})
	}
	return out
}

// divideLasting groups the minutes by the slots in which both stores must have the same samples.
func (s scope) divideLasting(routes []route, a, b ring.Store, in diff.Minutes) (out []slotsIn) {
	now := time.Now().UnixMilli()
	slotsAt := func(t int64) ring.SlotSet { // late samples of a minute are written until now
		return equalSlots(routes, a, b, ring.Period{Begin: min(t-clockSlack.Milliseconds(), now), End: now})
	}
	mint, maxt := in.Range()
	if len(routes) == 1 && routes[0].written.End == math.MaxInt64 { // the set of slots only grows with time
		if all := slotsAt(mint); bytes.Equal(all.Bits, slotsAt(maxt).Bits) {
			return []slotsIn{{in, s.part(all)}}
		}
	}
	minutes, sets := map[string][]int64{}, map[string]ring.SlotSet{}
	for n := range in.All() {
		set := slotsAt(n * time.Minute.Milliseconds())
		key := string(set.Bits)
		minutes[key], sets[key] = append(minutes[key], n), set
	}
	for key, set := range sets {
		out = append(out, slotsIn{diff.NewMinutes(minutes[key]), s.part(set)})
	}
	return out
}

func (s scope) part(all ring.SlotSet) ring.SlotSet {
	if s.parts == 0 {
		return all
	}
	parts := min(s.parts, all.Total) // both are powers of two
	return all.Where(func(slot int) bool { return slot%parts == s.turn%parts })
}

// compareWith compares all tenants in some minutes with another member, and calls differ for those
// of which it may have samples that this store lacks. It returns the member's gaps.
func (h *Healer) compareWith(ctx context.Context, st *state.State, p peer, in diff.Minutes, of scope, differ func(comparison, difference) error) (copyGaps, error) {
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
	isolates := func(k tsdb.Key) bool { return of.isolates != nil && of.isolates(p.node, k.Tenant) }
	written := of.written
	if of.lasting {
		written = written.Widen(clockSlack.Milliseconds())
	}
	for _, tenants := range h.tenantsByRoutes(st, in, written) {
		if of.tenants != nil {
			tenants.keys = slices.DeleteFunc(tenants.keys, func(k tsdb.Key) bool { return !of.tenants[k.Tenant] })
		}
		if of.lasting { // replicas delete expired samples at different times, each after its own upload
			tenants.keys = h.withoutExpired(st, tenants.keys, in)
		}
		for _, one := range of.divide(tenants.routes, h.self(st), p.store, in) {
			if one.slots.Empty() {
				continue
			}
			c := comparison{boundedConn{conn, cmp.Or(h.silence, maxSilence)}, one.minutes, one.slots, kept, of.chunksFirst, isolates, nil}
			for part := range slices.Chunk(tenants.keys, tenantsPerRequest) {
				errs = append(errs, h.compare(ctx, c, part, gaps, func(d difference) error { return differ(c, d) }))
			}
		}
	}
	return gaps, errors.Join(errs...)
}

// difference is the minutes of a tenant in which another replica has something else.
type difference struct {
	key     tsdb.Key
	minutes []int64
	// lacks are those in which the other one surely has samples that this store lacks.
	lacks []lack
	// more are the minutes in which this store surely has samples that the other replica lacks.
	more []int64
	// gaps are those of the other replica.
	gaps []*peerpb.Interval
}

// lack is at least how many samples lack in a minute.
type lack struct {
	minute  int64
	samples uint64
}

// notCompared stands for the gaps of a tenant that was deleted when it was to be compared. That holds up
// the others only if the tenant is back.
var notCompared = &peerpb.Interval{MaxTime: math.MaxInt64 / 2}

// notReadable stands for the gaps of a tenant that a replica cannot read now.
var notReadable = &peerpb.Interval{MaxTime: math.MaxInt64 / 2}

// compare calls differ for each tenant of which a member may have samples that this store lacks, and
// notes the member's gaps.
func (h *Healer) compare(ctx context.Context, c comparison, keys []tsdb.Key, gaps copyGaps, differ func(difference) error) error {
	req := &peerpb.DigestsRequest{Times: timesOf(c.in), Slots: &peerpb.Slots{Total: uint32(c.slots.Total), Set: c.slots.Bits}, Store: c.kept, OfChunks: c.chunksFirst}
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
		if err != nil {
			return errors.Join(append(errs, err)...)
		}
		if lost := theirs.GetStore().GetGaps(); len(lost) > 0 {
			gaps[key] = lost
		}
		switch err = h.compareTenant(ctx, c, key, theirs, differ); {
		case err == nil:
			if c.compared != nil {
				c.compared(key, theirs.GetStore())
			}
		case errors.Is(err, errChunksDiffer):
			undecided = append(undecided, key)
		case h.isDeleted(key):
			gaps[key] = []*peerpb.Interval{notCompared}
		case theirs.GetError() != "" && c.isolates(key):
			gaps[key] = []*peerpb.Interval{notReadable}
		default:
			errs = append(errs, fmt.Errorf("tenant %s: %w", key.Tenant, err))
		}
	}
	if c.chunksFirst = false; len(undecided) > 0 {
		errs = append(errs, h.compare(ctx, c, undecided, gaps, differ))
	}
	return errors.Join(errs...)
}

// errChunksDiffer means that only the samples can show whether this store lacks any.
var errChunksDiffer = errors.New("the chunks differ")

func (h *Healer) isDeleted(key tsdb.Key) bool {
	return h.cfg.State().Tenant(key.Tenant).GetIncarnation() != key.Incarnation
}

func (h *Healer) compareTenant(ctx context.Context, c comparison, key tsdb.Key, theirs *peerpb.TenantDigest, differ func(difference) error) error {
	if theirs.GetError() != "" {
		return errors.New(theirs.GetError())
	}
	if !wellFormed(theirs, c.in) || theirs.GetOfChunks() && !c.chunksFirst {
		return errors.New("malformed digest")
	}
	ours, err := digest(ctx, h.cfg.Data, key, c.in, c.slots, theirs.GetOfChunks())
	if err != nil {
		return err
	}
	d := differing(key, ours, theirs)
	if theirs.GetOfChunks() && slices.ContainsFunc(d.minutes, func(n int64) bool { return ours[n].Samples > 0 }) {
		return errChunksDiffer
	}
	if len(d.minutes)+len(d.more) > 0 {
		return differ(d)
	}
	return nil
}

// wellFormed says whether a digest has only minutes of the request, ascending, and all their sums.
func wellFormed(d *peerpb.TenantDigest, in diff.Minutes) bool {
	n := len(d.GetMinutes())
	return len(d.GetSamples()) == n && len(d.GetSums()) == n && slices.IsSorted(d.GetMinutes()) &&
		!slices.ContainsFunc(d.GetMinutes(), func(n int64) bool { return !in.Has(n) })
}

// differing compares this store's digest with another one.
func differing(key tsdb.Key, ours map[int64]diff.Digest, theirs *peerpb.TenantDigest) difference {
	d := difference{key: key, gaps: theirs.GetStore().GetGaps()}
	for i, n := range theirs.GetMinutes() {
		if own := ours[n]; own.Samples != theirs.Samples[i] || own.Sum != theirs.Sums[i] {
			d.minutes = append(d.minutes, n)
			if theirs.Samples[i] >= own.Samples {
				d.lacks = append(d.lacks, lack{n, max(theirs.Samples[i]-own.Samples, 1)})
			}
			if theirs.Samples[i] <= own.Samples {
				d.more = append(d.more, n)
			}
		}
	}
	for n := range ours {
		if _, both := slices.BinarySearch(theirs.GetMinutes(), n); !both {
			d.more = append(d.more, n)
		}
	}
	return d
}

// timesOf are the minutes as members send them.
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

// minutesBetween are the Unix minutes from that of one time to that of another, in Unix milliseconds.
func minutesBetween(mint, maxt int64) (minutes []int64) {
	for n := diff.MinuteOf(mint); n <= diff.MinuteOf(maxt); n++ {
		minutes = append(minutes, n)
	}
	return minutes
}
