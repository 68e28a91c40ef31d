package repair

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/cluster/coverage"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// Rebuilder fetches what a lost disk had from the other replicas. The node is the custodian of the
// lost store, which custody.Evacuator makes it, and keeps the blocks beside its own: they are not
// uploaded.
//
// It fetches window by window, the newest first. The seal of the store lists the times that are still
// missing: reads count the others, and after a restart the rebuilder continues with these.
type Rebuilder struct {
	own     *Healer
	kept    *adopted.Stores
	running atomic.Pointer[Healer] // of the store that lacks something; nil: none does
	tried   map[ring.Store]attempt
}

// attempt is one after which the other replicas had no more, although one that is away, or has lost
// samples itself, may have them later.
type attempt struct {
	at    time.Time
	peers []peer
}

// NewRebuilder makes a rebuilder. It reaches the other members as the node's own healer does.
func NewRebuilder(own *Healer, kept *adopted.Stores) *Rebuilder {
	return &Rebuilder{own: own, kept: kept, tried: map[ring.Store]attempt{}}
}

// Progress is how far the store is that is being rebuilt; nil: none is.
func (r *Rebuilder) Progress() *clusterpb.Repair {
	if h := r.running.Load(); h != nil {
		return h.Progress()
	}
	return nil
}

// Run works until ctx ends.
func (r *Rebuilder) Run(ctx context.Context) error {
	pause := r.own.cfg.Every
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
		pause = r.own.cfg.Every
		if !r.own.cfg.State().Supports(state.Healing) || !r.own.cfg.Ready() {
			continue
		}
		if err := r.round(ctx); err != nil && ctx.Err() == nil {
			r.own.met.failures.Inc()
			r.own.cfg.Log.Warn("what a lost disk had is not all here yet, it tries again", "err", err)
			pause = min(10*pause, longestPause)
		}
	}
}

// round fetches what the stores lack that this node keeps.
func (r *Rebuilder) round(ctx context.Context) error {
	st := r.own.cfg.State()
	peers := r.own.peers(st)
	for _, s := range st.StoresKeptBy(r.own.self(st)) {
		of := ring.Store(s.GetNumber())
		left, err := r.left(st, s)
		if err != nil {
			return err
		}
		if last, ok := r.tried[of]; len(left) == 0 || ok && slices.Equal(last.peers, peers) && time.Since(last.at) < retryGap {
			continue
		}
		h := r.healerOf(s)
		unfetched, _ := r.kept.Gaps(adopted.StoreID(s.GetId()))
		r.running.Store(h)
		err = r.rebuild(ctx, h, of, left)
		delete(r.tried, of)
		switch {
		case errors.Is(err, errNotKept):
			r.running.Store(nil)
		case err == nil:
			if len(unfetched) == 0 { // a gap that remains is not compared in every round
				r.tried[of] = attempt{time.Now(), peers}
			}
			r.running.Store(nil)
			r.own.cfg.Log.Info("what a lost disk had is here again", "node", s.GetNode(), "store", of, "samples", h.Progress().GetSamples())
		case errors.Is(err, errSilent):
			r.tried[of] = attempt{time.Now(), peers}
			h.progress.holdUp(err)
			if len(peers)+1 >= len(st.Members()) {
				r.running.Store(nil) // nobody is waited for
			}
			r.own.cfg.Log.Warn("a lost disk may have had samples that no other replica is sure to have", "node", s.GetNode(), "store", of, "err", err)
		default:
			h.progress.holdUp(err)
			return err
		}
	}
	return nil
}

var errNotKept = errors.New("another node keeps it, or none")

// keepsAlone says whether this node stays, and alone keeps the blocks of a store whose node left.
func (r *Rebuilder) keepsAlone(st *state.State, of ring.Store) bool {
	self := r.own.self(st)
	custodians := st.Store(of).GetCustodians()
	return st.Holder(self).GetState() == clusterpb.MemberState_ACTIVE && st.Holder(of) == nil && len(custodians) == 1 && custodians[0] == uint32(self)
}

// left are the windows of which a store lacks samples, the newest first. A lost store has nothing at
// first.
func (r *Rebuilder) left(st *state.State, s *clusterpb.Store) (windows []tsdb.Interval, err error) {
	of, id := ring.Store(s.GetNumber()), adopted.StoreID(s.GetId())
	if s.GetLost() == 0 || !r.keepsAlone(st, of) {
		return nil, nil
	}
	begin, end := r.own.storeTimes(st, of)
	since, _ := st.Custody(of, r.own.self(st))
	seal := r.kept.Sealed(id)
	if seal == nil || seal.Custody != since {
		seal = &adopted.Seal{Custody: since, Fetching: []tsdb.Interval{{Maxt: end}}}
		if _, err := r.kept.Seal(id, *seal); err != nil {
			return nil, err
		}
	}
	missing := seal.Fetching
	if len(missing) == 0 {
		missing = r.repairableGaps(st, of, id)
	}
	if len(missing) == 0 {
		return nil, nil
	}
	width := r.own.cfg.Window.Milliseconds()
	for at := missing[len(missing)-1].Maxt / width * width; ; at -= width {
		w, last := tsdb.Interval{Mint: at, Maxt: at + width - 1}, at <= begin
		if last {
			w.Mint = 0 // what is older has expired
		}
		if slices.ContainsFunc(missing, func(g tsdb.Interval) bool { return g.Mint <= w.Maxt && w.Mint <= g.Maxt }) {
			windows = append(windows, w)
		}
		if last {
			return windows, nil
		}
	}
}

// repairableGaps returns the gaps of single tenants that the other replicas can fill now: a tenant
// was undeleted, a block was damaged, or another replica has its samples back.
func (r *Rebuilder) repairableGaps(st *state.State, of ring.Store, id adopted.StoreID) (gaps []tsdb.Interval) {
	_, own := r.kept.Gaps(id)
	if len(own) == 0 {
		return nil
	}
	for _, f := range health.CoverageOf(st, r.own.cfg.Health(), r.own.cfg.EarliestTime().UnixMilli()).Of(health.Repairing) {
		if !slices.Contains(f.Stores, of) {
			continue
		}
		for _, name := range f.Tenants {
			for _, g := range own[tsdb.Key{Tenant: name, Incarnation: st.Tenant(name).GetIncarnation()}] {
				gaps = tsdb.AddGap(gaps, tsdb.Interval{Mint: g.Mint, Maxt: g.Maxt})
			}
		}
	}
	return gaps
}

// storeTimes are the times that the samples of a store may have, within the tenants' retention; Unix
// milliseconds.
func (h *Healer) storeTimes(st *state.State, of ring.Store) (begin, end int64) {
	reach, now := st.Reach(), time.Now().UnixMilli()
	begin = now
	for _, r := range st.AllRings() {
		for s := range r.Table.Spans() {
			if s.Replicas.Has(of) {
				times := reach(s.Written)
				begin, end = min(begin, times.Begin), max(end, times.End)
			}
		}
	}
	end = min(end, reach(ring.Period{Begin: now, End: now}).End)
	begin = max(begin, reach(ring.Period{Begin: st.Cluster().GetCreatedMs(), End: now}).Begin, 0)
	if !st.RetainsForever() {
		begin = max(begin, h.cfg.EarliestTime().UnixMilli()-st.LongestRetention())
	}
	return begin, end
}

// healerOf fetches for a store that this node keeps.
func (r *Rebuilder) healerOf(s *clusterpb.Store) *Healer {
	cfg := r.own.cfg
	cfg.Store = adopted.StoreID(s.GetId())
	cfg.Node = "" // this node's own store may be another replica
	cfg.Data = keptStore{r.kept, cfg.Store}
	return &Healer{cfg: cfg, met: r.own.met, silence: r.own.silence}
}

// rebuild fetches some windows. The error is that of the newest one that is not complete: a failure,
// or errSilent if the others have no more.
func (r *Rebuilder) rebuild(ctx context.Context, h *Healer, of ring.Store, left []tsdb.Interval) error {
	var silent, failed error
	now := time.Now().UnixMilli()
	for i, w := range left {
		if i == 0 || w.Mint <= now && left[i-1].Mint > now { // what is in the future says nothing of the rest
			h.progress.begin((len(left) - i) * int(h.cfg.Window/time.Minute))
		}
		st := h.cfg.State()
		if !r.keepsAlone(st, of) {
			return errNotKept
		}
		if err := r.kept.CheckSpace(); err != nil {
			return err
		}
		unreadable := r.kept.Unreadable(h.cfg.Store)
		gaps, err := h.fetchWindow(ctx, st, of, w)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil:
			err = r.kept.Fetched(h.cfg.Store, w, gaps, unreadable...)
			if err != nil {
				return err
			}
		case errors.Is(err, errSilent):
			silent = cmp.Or(silent, err)
		default:
			failed = cmp.Or(failed, err)
		}
	}
	return cmp.Or(failed, silent)
}

// fetchWindow fetches what the others have of a window. It returns gaps of the tenants of which
// samples may be lost for good, because they were acknowledged by stores that are gone.
func (h *Healer) fetchWindow(ctx context.Context, st *state.State, of ring.Store, w tsdb.Interval) (map[tsdb.Key]tsdb.Interval, error) {
	begin, _ := h.storeTimes(st, of)
	minutes := minutesBetween(max(w.Mint, begin), w.Maxt)
	gaps, written := map[tsdb.Key]tsdb.Interval{}, writtenIn(st, max(w.Mint, begin), w.Maxt)
	// A gap that begins at 0 would count against all tenants in the choice of custodians (Seal.LacksBefore).
	gap := tsdb.Interval{Mint: max(w.Mint, 1), Maxt: w.Maxt}
	err := h.fetchAll(ctx, st, minutes, scope{written: written, isolates: h.cannotOpen}, func(in diff.Minutes, heard answers, _ bool) bool {
		proven := true
		for number, tenants := range h.tenantsByRing(st, in, written) {
			source := coverage.Source{Ring: st.RingByID(number), Period: periodOf(in)}
			common := heard.lossWithout(st, of, source, tsdb.Key{})
			for _, key := range tenants.keys {
				result := common
				if heard.anyGap(key) {
					result = heard.lossWithout(st, of, source, key)
				}
				if result == onNoNode {
					gaps[key] = gap
				}
				proven = proven && result != elsewhere
			}
		}
		return proven
	})
	for _, key := range append(deletedTenants(st), deletedTenants(h.cfg.State())...) { // they were not compared
		gaps[key] = gap
	}
	return gaps, err
}

// cannotOpen says whether a node reports that it cannot open a tenant. A rebuild does not wait for that
// tenant, and is repeated for it later.
func (h *Healer) cannotOpen(node, tenant string) bool {
	return slices.ContainsFunc(health.Of(h.cfg.Health(), node).GetReport().GetClosedTenants(), func(c *clusterpb.ClosedTenant) bool { return c.GetTenant() == tenant })
}

// lossWithout says what a lost store may still lack of one tenant after the other replicas were
// compared, by the rule of queries. The gaps of other tenants do not matter.
func (a answers) lossWithout(st *state.State, lost ring.Store, source coverage.Source, k tsdb.Key) (worst loss) {
	reach := st.Reach()
	view := coverage.View{State: st, Now: time.Now().UnixMilli(), Copies: func(s ring.Store) (copies []coverage.Copy) {
		if s != lost && len(a[s]) == 0 && (st.Holder(s) != nil || len(st.Store(s).GetCustodians()) > 0) {
			return []coverage.Copy{{Silent: true}}
		}
		for _, gaps := range a[s] {
			var one coverage.Copy
			for _, g := range gaps[k] {
				if !g.GetFetched() {
					one.Gaps = append(one.Gaps, coverage.Gap{Period: reach(coverage.PeriodOf(g.GetMinTime(), g.GetMaxTime()))})
				}
			}
			copies = append(copies, one)
		}
		return copies
	}}
	for _, p := range view.Faults(source) {
		switch {
		case !slices.ContainsFunc(p.Replicas, func(r coverage.Replica) bool { return r.Store == lost }):
		case p.Verdict == coverage.Unavailable:
			worst = elsewhere
		default:
			worst = max(worst, onNoNode)
		}
	}
	return worst
}

// writtenIn is the period in which samples of a time may have been written, however late or early:
// reads ask all replicas of that period.
func writtenIn(st *state.State, mint, maxt int64) ring.Period {
	now := max(time.Now().UnixMilli(), maxt)
	reach := st.Reach()(ring.Period{Begin: mint, End: now})
	return ring.Period{Begin: mint - (reach.End - now), End: maxt + mint - reach.Begin}
}

// keptStore is the store of a departed node as the data of a healer.
type keptStore struct {
	all *adopted.Stores
	id  adopted.StoreID
}

func (s keptStore) Status(key tsdb.Key) tsdb.Status { return s.all.Status(s.id, key) }

func (s keptStore) ChunkQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	return s.all.ChunkQuerier(s.id, key, mint, maxt)
}

func (s keptStore) AddBlock(key tsdb.Key, write func(dir string) (promtsdb.BlockMeta, error)) error {
	return s.all.AddBlock(s.id, key, write)
}

// Gaps are in the seal.
func (keptStore) Gaps() tsdb.Gaps { return tsdb.Gaps{} }
