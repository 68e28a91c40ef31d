// Package replica stores the shares for which this node is a replica. A share is the part of a
// write that goes to one node's store. The replica stores a series only if the cluster state with
// which it was routed still applies, and never forwards a share.
//
// The package also responds to coverage queries (called questions in the code), with which package
// ha finds out whether another HA sender's samples already cover a timestamp.
package replica

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/muster-metrics/muster/ingest/gate"
	"github.com/muster-metrics/muster/ingest/peer"
	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/tracing"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// behindWait is how long a share waits for this node to see the revision of the cluster state that the
// share needs. After that the coordinator resends the series of unchanged slots separately from the
// rest.
const behindWait = time.Second

// Config holds the dependencies of a Replica. All fields except Tracer are required.
type Config struct {
	Storage Storage
	Views   *view.Fence
	// MaxAge is how long a share may wait for the storage.
	MaxAge time.Duration
	// Overloaded returns an error while this node is too low on memory to accept shares from other
	// members. The Room field limits the total size of the received shares that are waiting for the
	// storage.
	Overloaded func() error
	Room       *gate.Gate
	// Throttles returns an error that wraps gate.ErrThrottled while all samples of a tenant are refused.
	Throttles func(tenant string) error
	// Refused is called with the timestamps, in Unix minutes, of samples that this node has refused
	// but that other replicas may have stored.
	Refused func(tenant string, minutes []int64)
	Tracer  tracing.Tracer
}

// Replica stores the shares for which this node is a replica, whether this node or another member
// coordinates the write.
type Replica struct {
	cfg     Config
	senders senderLog

	refusedShares *prometheus.CounterVec
	staleSeries   prometheus.Counter
	unmovedSeries prometheus.Counter
}

// New returns a Replica; reg may be nil.
func New(cfg Config, reg prometheus.Registerer) *Replica {
	f := promauto.With(reg)
	return &Replica{
		cfg: cfg, senders: senderLog{tenants: map[tenantKey]*tenantCoverage{}},
		refusedShares: f.NewCounterVec(prometheus.CounterOpts{
			Name: "muster_ingest_shares_refused_total", Help: "Shares (per-replica parts of writes) that this node refused entirely, by reason.",
		}, []string{"reason"}),
		staleSeries: f.NewCounter(prometheus.CounterOpts{
			Name: "muster_ingest_stale_series_total", Help: "Series that this node refused in otherwise accepted shares because they were routed with an outdated slot table.",
		}),
		unmovedSeries: f.NewCounter(prometheus.CounterOpts{
			Name: "muster_ingest_stale_unmoved_series_total", Help: "Series refused as stale although their slots had not moved since they were routed. Always 0 unless there is a routing bug.",
		}),
	}
}

// Store stores a share, unless the slot table, the tenant or the tenant's ring has changed since
// the share was routed. It handles both local shares and shares from peers. ctx limits only the
// wait for the append to start: a started append runs to completion, and this node reports no newer
// revision in its heartbeats until then. The own argument is true if this node encoded the series,
// which then need no validation. Store does not retain s.
func (rep *Replica) Store(ctx context.Context, s *peerpb.Share, own bool) *peerpb.ShareResult {
	res := &peerpb.ShareResult{Id: s.Id}
	ctx, end := rep.cfg.Tracer.Store(ctx, s)
	if end != nil {
		defer func() { end(res) }()
	}
	if s.FindActive {
		var err error
		if res.Outcomes, err = rep.findInactive(ctx, s); err != nil {
			res.Status, res.Detail = peerpb.Status_UNAVAILABLE, err.Error()
		}
		return res
	}
	if s.Question {
		rep.answer(ctx, s, res)
		return res
	}
	timer := time.Now().Add(behindWait)
	for {
		v, era := rep.cfg.Views.Admit(s.Seen, s.Tenant)
		if v == nil {
			res.Status, res.Detail = peerpb.Status_UNAVAILABLE, "this node belongs to no cluster yet"
			return res
		}
		res.Revision = v.Revision
		h := v.Holding(s.Tenant)
		switch h.Judge(v.Claim(s)) {
		case ring.Pass:
			defer rep.cfg.Views.Leave(era)
			rep.storeAdmitted(ctx, s, own, h, res)
			return res
		case ring.Stale:
			rep.cfg.Views.Leave(era)
			rep.refuse("stale")
			rep.noteRefused(s, nil)
			res.Status, res.StaleRevision = peerpb.Status_STALE, max(h.Routed, h.Incarnation)
			if res.StaleRevision <= s.Seen {
				res.StaleRevision = h.Revision
			}
			return res
		}
		rep.cfg.Views.Leave(era)
		began := time.Now()
		seen := rep.cfg.Views.Await(ctx, time.Until(timer), func(v *view.View) bool { return v.Revision >= s.Need })
		rep.cfg.Views.Waited("revision", began)
		if !seen {
			rep.refuse("behind")
			res.Status = peerpb.Status_BEHIND
			res.Detail = fmt.Sprintf("replica is at revision %d of the control state, but the write needs revision %d", v.Revision, s.Need)
			return res
		}
	}
}

// storeAdmitted stores the series of the share whose slots have not moved.
func (rep *Replica) storeAdmitted(ctx context.Context, s *peerpb.Share, own bool, h view.Holding, res *peerpb.ShareResult) {
	if len(s.Uncounted) > 0 {
		if err := rep.uncount(ctx, s); err != nil {
			res.Status, res.Detail = peerpb.Status_UNAVAILABLE, err.Error()
		}
		return
	}
	scan, err := checkShare(s, own, h)
	if err == nil {
		err = rep.cfg.Throttles(s.Tenant)
	}
	if err == nil && len(s.Active) > 0 {
		err = rep.admitActive(ctx, s)
	}
	if err != nil {
		rep.fail(s, res, err)
		return
	}
	out := outcomesOf(int(s.Samples))
	defer putOutcomes(out)
	var sent *sentSamples
	if len(s.Senders) > 0 {
		sent = samplesOf(s)
		defer sentLists.Put(sent)
	}
	var born int
	if scan.stale == 0 && !scan.mixed {
		res.Opening, born, err = rep.cfg.Storage.Append(ctx, s.Tenant, s.Incarnation, wire.NewReader(s.Frames), s.Repeat, s.Replicated, *out)
	} else {
		rep.staleSeries.Add(float64(scan.stale))
		rep.unmovedSeries.Add(float64(scan.unmoved))
		res.StaleRevision = scan.revision
		res.Opening, born, err = rep.storeParts(ctx, s, h, *out)
	}
	res.Born = uint32(born)
	if err != nil {
		rep.fail(s, res, err)
		return
	}
	if sent != nil {
		rep.senders.note(s, *sent, *out)
	}
	res.Outcomes = notStored(*out)
	if len(res.Outcomes) > 0 {
		rep.noteRefused(s, *out)
	}
}

// fail makes the sender retry a share. The coordinator has a throttled share repaired only if the write needs no
// retry, so this node records it too, in case a minority stores it and the sender gives up.
func (rep *Replica) fail(s *peerpb.Share, res *peerpb.ShareResult, err error) {
	res.Status, res.Detail = peerpb.Status_UNAVAILABLE, err.Error()
	res.Throttled = errors.Is(err, gate.ErrThrottled)
	if res.Throttled {
		rep.refuse("throttled")
		rep.noteRefused(s, nil)
	}
}

// noteRefused reports the timestamps of refused samples, as Unix minutes, to Config.Refused, so that
// this node can later fetch the samples from other replicas that stored them. It covers samples
// refused for outdated routing or the series limit, and conflicting values, which another replica may
// have stored. The out argument is nil if the whole share was refused.
func (rep *Replica) noteRefused(s *peerpb.Share, out []peerpb.Outcome) {
	var minutes []int64
	r := wire.NewReader(s.Frames)
	for at := 0; r.Next(); at += r.Samples() {
		if out != nil && !slices.ContainsFunc(out[at:at+r.Samples()], func(o peerpb.Outcome) bool {
			return o == peerpb.Outcome_STALE_SERIES || o == peerpb.Outcome_SERIES_LIMIT || o == peerpb.Outcome_METRIC_LIMIT ||
				o == peerpb.Outcome_CONFLICT && r.Kind() != wire.Exemplars
		}) {
			continue
		}
		if start := r.Start(); start != 0 { // replicas store a zero sample at the start timestamp
			minutes = append(minutes, start/time.Minute.Milliseconds())
		}
		for ms, ok := r.Time(); ok; ms, ok = r.Time() {
			if minute := ms / time.Minute.Milliseconds(); len(minutes) == 0 || minute != minutes[len(minutes)-1] {
				minutes = append(minutes, minute)
			}
		}
	}
	if len(minutes) > 0 {
		slices.Sort(minutes)
		rep.cfg.Refused(s.Tenant, slices.Compact(minutes))
	}
}

// shareCheck is the result of checkShare.
type shareCheck struct {
	stale    int    // number of series that were routed with an outdated slot table and must not be stored
	unmoved  int    // number of misrouted series whose slots have not changed since the share was routed
	mixed    bool   // whether the share has exemplars or metadata
	revision uint64 // revision that the coordinator needs in order to reroute the refused series
}

// checkShare validates a whole share before any of it is stored. It fails if the encoded series are
// malformed or do not contain the declared number of samples.
func checkShare(s *peerpb.Share, own bool, h view.Holding) (shareCheck, error) {
	var out shareCheck
	tenant := ring.TenantHash(s.Tenant)
	r := wire.NewReader(s.Frames)
	samples, slots, every := 0, h.Table.Slots(), h.HoldsAllSlots(s.Seen)
	held := h.TenantRing.HeldBy(h.Self)
	current := held.Newest() <= s.Seen // usually no slot has changed since the share was routed
	for r.Next() {
		if !own && !wire.WellFormed(r.Labels()) {
			return out, fmt.Errorf("%w: invalid label encoding", wire.ErrFrame)
		}
		samples += r.Samples()
		if r.Kind() > wire.Histograms {
			out.mixed = true
		}
		if every {
			continue
		}
		slot := ring.KeyOf(tenant, r.Hash()).Slot(slots)
		if current && held.Has(slot) {
			continue
		}
		if !h.Admits(slot, s.Seen) {
			out.stale++
			changed := h.Table.At(slot).Changed
			if changed <= s.Seen { // this node never held the slot, so the coordinator needs the newest table
				changed = h.Revision
				out.unmoved++
			}
			out.revision = max(out.revision, changed)
		}
	}
	if r.Err() != nil {
		return out, r.Err()
	}
	if samples != int(s.Samples) {
		return out, fmt.Errorf("%w: share has %d samples but declares %d", wire.ErrFrame, samples, s.Samples)
	}
	return out, nil
}

var outcomes = sync.Pool{New: func() any { return new([]peerpb.Outcome) }}

// outcomesOf returns n outcomes from the pool. They are FAILED until the storage sets them.
func outcomesOf(n int) *[]peerpb.Outcome {
	p := outcomes.Get().(*[]peerpb.Outcome)
	if cap(*p) < n {
		*p = make([]peerpb.Outcome, n)
	}
	*p = (*p)[:n]
	for i := range *p {
		(*p)[i] = peerpb.Outcome_FAILED
	}
	return p
}

func putOutcomes(p *[]peerpb.Outcome) {
	if pool.Poisoned {
		poisonOutcomes(*p)
	}
	outcomes.Put(p)
}

// poisonOutcomes overwrites outcomes with an invalid value before they return to the pool.
func poisonOutcomes(out []peerpb.Outcome) {
	out = out[:cap(out)]
	for k := range out {
		out[k] = math.MaxInt32
	}
}

// notStored returns the index and outcome of each sample that was not stored.
func notStored(out []peerpb.Outcome) []*peerpb.SampleOutcome {
	n := 0
	for _, o := range out {
		if o != peerpb.Outcome_STORED {
			n++
		}
	}
	if n == 0 {
		return nil
	}
	all, list := make([]peerpb.SampleOutcome, n), make([]*peerpb.SampleOutcome, 0, n)
	for i, o := range out {
		if o != peerpb.Outcome_STORED {
			e := &all[len(list)]
			e.Index, e.Outcome = uint32(i), o
			list = append(list, e)
		}
	}
	return list
}

// Receive stores a share from another member, unless this node is overloaded.
func (rep *Replica) Receive(ctx context.Context, in *peer.Received) *peerpb.ShareResult {
	defer in.Release()
	refuse := func(err error) *peerpb.ShareResult {
		return &peerpb.ShareResult{Id: in.Id, Status: peerpb.Status_UNAVAILABLE, Detail: err.Error()}
	}
	size, err := in.Size()
	if err != nil {
		return refuse(err)
	}
	if err := rep.cfg.Overloaded(); err != nil {
		rep.refuse("overloaded")
		return refuse(err)
	}
	memory, err := rep.cfg.Room.Reserve(ctx, in.Tenant, size)
	if err != nil {
		rep.refuse("overloaded")
		return refuse(err)
	}
	defer memory.Release()
	if err := in.Unpack(); err != nil {
		return refuse(err)
	}
	timeout := rep.cfg.MaxAge
	if in.TimeoutMs > 0 {
		timeout = min(timeout, time.Duration(in.TimeoutMs)*time.Millisecond)
	}
	// The samples have arrived, so store them even if the coordinator has disconnected.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
	defer cancel()
	return rep.Store(ctx, &in.Share, false)
}

func (rep *Replica) refuse(reason string) { rep.refusedShares.WithLabelValues(reason).Inc() }

// uncount tells the storage not to count the series in s.Uncounted against the series limit.
func (rep *Replica) uncount(ctx context.Context, s *peerpb.Share) error {
	r := wire.NewReader(s.Uncounted)
	for r.Next() {
		if !wire.WellFormed(r.Labels()) {
			return fmt.Errorf("%w: invalid label encoding", wire.ErrFrame)
		}
	}
	if r.Err() != nil {
		return r.Err()
	}
	return rep.cfg.Storage.Uncount(ctx, s.Tenant, s.Incarnation, wire.NewReader(s.Uncounted))
}
