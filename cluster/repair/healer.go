package repair

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// Config configures a Healer. All fields without a default are required.
type Config struct {
	Node  string
	Store [16]byte
	State func() *state.State
	// Health returns this node's view of the health of all members.
	Health func() []*clusterpb.Health
	// Dial connects to a member's cluster port.
	Dial func(ctx context.Context, node string) (*grpc.ClientConn, error)
	Data Data
	// Watermarks records how far this store has copied the epochs that it is assigned to copy.
	Watermarks *Watermarks
	// Kept returns the departed nodes' stores whose blocks Data has too.
	Kept read.KeptStores
	// Missed tracks the samples that did not reach a replica in writes coordinated by this node.
	Missed Misses
	// Ready reports whether this node's tenants are open and its clock is correct.
	Ready func() bool
	// EarliestTime returns the time used to decide which samples have expired and need no repair.
	// Default time.Now.
	EarliestTime func() time.Time
	// Window is the time range of one TSDB block.
	Window time.Duration
	// Series returns the number of series that this store has in memory.
	Series func() int64
	// File is the path of the file in which the healer persists its state across restarts.
	File string
	// Every is the interval at which other members are polled for missed samples. Default 5s, or
	// Settle if that is shorter.
	Every time.Duration
	// Settle is how long the healer waits after the last missed write before it fetches the
	// samples. Missed writes are repaired in batches because the cost of a fetch depends on the
	// number of series, not samples. Default 30s.
	Settle time.Duration
	// KeepFree asks the storage to free the given disk space, in bytes, for which copying waits. It
	// may be nil.
	KeepFree func(bytes int64)
	// MakeRoom merges the copied blocks if the storage is close to its size limit, or the free disk space
	// is close to the given reserve. It may be nil.
	MakeRoom func(ctx context.Context, reserveBytes int64)
	Log      *slog.Logger
	Reg      prometheus.Registerer

	// clock is the configured EarliestTime function, before holdExpiry wraps it.
	clock func() time.Time
}

// maxSettleWaits limits how long the healer delays a repair while this store keeps missing writes,
// as a multiple of Config.Settle: two minutes by default. Each repair writes one block per tenant
// with missing samples.
const maxSettleWaits = 4

// maxLookback is how far back the healer looks for missed writes.
const maxLookback = 30 * 24 * time.Hour

// Healer fetches the samples that are missing from this node's store.
type Healer struct {
	fetcher
	gaps openGaps
	// Each member keeps a list of the minutes in which its writes did not reach this store, and sends it
	// with a sequence number. filledLists holds, for each member, the sequence number up to which this
	// store has fetched the missed samples.
	filledLists map[string]uint64
	// pendingSince is when the healer first learned of the missed writes that are waiting for
	// repair.
	pendingSince time.Time
	// firstLists holds, for each member, the sequence number that its list of minutes to repair had
	// at the time pendingSince.
	firstLists map[string]uint64
	// rechecks has an entry for each peer with which a window must be compared a second time.
	rechecks map[ring.Store]recheck
	// uncompared tracks the minutes that must be repaired again if a deleted tenant is restored.
	uncompared uncompared
	// gapAttempts tracks the time ranges with lost samples that have been compared with other
	// replicas but are not proven complete yet.
	gapAttempts map[tsdb.Gap]gapAttempt
	refusals    refusals
	summaries   summaries
	persisted   *savedState // nil until Config.File has been read
}

// New returns a Healer. Call Run to start it.
func New(cfg Config) *Healer {
	if cfg.EarliestTime == nil {
		cfg.EarliestTime = time.Now
	}
	cfg.holdExpiry()
	cfg.Settle = cmp.Or(cfg.Settle, 30*time.Second)
	cfg.Every = cmp.Or(cfg.Every, min(cfg.Settle, 5*time.Second))
	cfg.Window = max((cfg.Window + time.Minute - 1).Truncate(time.Minute), time.Minute) // round the window up to whole minutes
	h := &Healer{fetcher: fetcher{cfg: cfg}, filledLists: map[string]uint64{}, gapAttempts: map[tsdb.Gap]gapAttempt{}, rechecks: map[ring.Store]recheck{}}
	h.pollAgain = h.recordRefusal
	h.refusals.byWindow = map[int64]refusal{}
	h.metrics = newMetrics(cfg.Reg, &h.progress)
	return h
}

// maxBackoff is the healer's longest backoff after a failure.
const maxBackoff = 2 * time.Minute

// Run fetches the samples that this store missed, lost or refused, until ctx is canceled.
func (h *Healer) Run(ctx context.Context) error {
	pause := h.cfg.Every
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
		h.saveOrWarn()
		if h.cfg.State().Cluster() == nil || !h.cfg.Ready() {
			continue
		}
		err := h.round(ctx)
		if err == nil {
			err = cmp.Or(h.fillGaps(ctx), h.checkWindows(ctx))
		}
		if err := h.fetchSummarized(ctx); err != nil && ctx.Err() == nil {
			h.metrics.failures.Inc()
			h.cfg.Log.Warn("repair of a heartbeat's missed range incomplete, retrying", "err", err)
		}
		if err := h.fetchRefused(ctx); err != nil && ctx.Err() == nil { // fetchRefused has its own backoff
			h.metrics.failures.Inc()
			h.cfg.Log.Warn("repair of refused samples incomplete, retrying", "pause", h.refusals.backoff, "err", err)
		}
		if err == nil || ctx.Err() != nil {
			pause = h.cfg.Every
			continue
		}
		pause = min(2*pause, maxBackoff)
		h.metrics.failures.Inc()
		h.progress.setError(err)
		h.cfg.Log.Warn("repair of missed samples incomplete, retrying", "pause", pause, "err", err)
	}
}

// Close saves the final record of the samples that other replicas missed. Call it after Run has
// returned and all writes have finished.
func (h *Healer) Close() { h.saveOrWarn() }

// missedList is one member's list of the minutes that this store missed.
type missedList struct {
	node     string
	response *peerpb.MissedResponse
}

// round asks the members in which minutes their writes did not reach this store, and fetches the
// samples of those minutes once no write has been missed for Config.Settle.
func (h *Healer) round(ctx context.Context) error {
	if st := h.cfg.State(); h.uncompared.pruneRestored(st) {
		h.cfg.Missed.Add(h.self(st), maps.Keys(h.uncompared.minutes), h.uncompared.written)
	}
	lists, complete := h.collectMissed(ctx)
	minutes, sinceLastMiss, written := map[int64]bool{}, h.cfg.Settle, ring.Period{Begin: math.MaxInt64, End: math.MinInt64}
	// Clamp the ranges from other members to the timestamps that samples can have.
	now, st := time.Now(), h.cfg.State()
	sampleRange := st.Reach()(ring.Period{Begin: now.Add(-maxLookback).UnixMilli(), End: now.UnixMilli()})
	oldest, newest := diff.MinuteOf(sampleRange.Begin), diff.MinuteOf(sampleRange.End)
	for _, l := range lists {
		for _, t := range l.response.GetTimes() {
			for n := max(diff.MinuteOf(t.GetMinTime()), oldest); n <= min(diff.MinuteOf(t.GetMaxTime()), newest); n++ {
				minutes[n] = true
			}
		}
		if len(l.response.GetTimes()) > 0 {
			sinceLastMiss = min(sinceLastMiss, time.Duration(l.response.GetQuietMs())*time.Millisecond)
			written = ring.Period{Begin: min(written.Begin, l.response.GetWrittenFrom()), End: max(written.End, l.response.GetWrittenTo())}
		}
	}
	if len(minutes) == 0 {
		if complete { // reset the repair delay only if all members responded, or a flaky connection would postpone the repair indefinitely
			h.pendingSince = time.Time{}
		}
		h.progress.end()
		return nil
	}
	if h.pendingSince.IsZero() {
		h.pendingSince, h.firstLists = time.Now(), map[string]uint64{}
		for _, l := range lists {
			h.firstLists[l.node] = l.response.GetNumber()
		}
	}
	h.progress.begin(len(minutes))
	stillMissing := sinceLastMiss < h.cfg.Settle
	if stillMissing && time.Since(h.pendingSince) < maxSettleWaits*h.cfg.Settle {
		return nil
	}
	start := time.Now()
	written = written.Widen(clockSlack.Milliseconds())
	// Minutes that this node itself queued for repair were found by comparing replicas, so their
	// samples may be on only one other replica.
	sc := scope{written: written, acknowledged: lists[0].node != h.cfg.Node}
	if err := h.fetchAll(ctx, st, slices.Sorted(maps.Keys(minutes)), sc, h.missedProof(st, written)); err != nil {
		return err
	}
	h.uncompared.add(append(deletedTenants(st), deletedTenants(h.cfg.State())...), minutes, written)
	for _, l := range lists {
		h.filledLists[l.node] = l.response.GetNumber()
		if stillMissing { // report only the older missed writes as repaired: the other replicas may not have the newest samples yet
			h.filledLists[l.node] = h.firstLists[l.node]
		}
	}
	h.cfg.Log.Info("repair of missed samples finished", "minutes", len(minutes), "fetched", h.Progress().GetSamples(), "took", time.Since(start).Round(time.Millisecond))
	h.pendingSince = time.Time{}
	_, _ = h.collectMissed(ctx) // this also tells the members that this node has fetched the samples that they reported as missed
	h.progress.end()
	return nil
}

// collectMissed returns the lists of minutes in which writes did not reach this store. It reads
// this node's own list, and queries every member whose heartbeat reports such a list. The complete
// result is false if one of these members did not respond, or has a newer control state. That member's
// summary is then left to fetchSummarized.
func (h *Healer) collectMissed(ctx context.Context) (out []missedList, complete bool) {
	complete = true
	st := h.cfg.State()
	if own := h.self(st); h.cfg.Missed.Stores()[own] > 0 {
		out = append(out, missedList{h.cfg.Node, h.cfg.Missed.Answer(own, h.filledLists[h.cfg.Node])})
	}
	healths := h.cfg.Health()
	blocked := fanout.Blocked(healths, h.cfg.Node)
	h.summaries.current = map[string]summary{}
	for _, m := range healths {
		node, stores := m.GetReport().GetNode(), m.GetReport().GetMissedStores()
		i := slices.IndexFunc(stores, func(s *clusterpb.MissedStore) bool { return string(s.GetStore()) == string(h.cfg.Store[:]) })
		if node == h.cfg.Node || i < 0 {
			continue
		}
		var resp *peerpb.MissedResponse
		err := blocked[node]
		if m.GetReport().GetApplied() > st.Revision() {
			err = errStateBehind
		}
		if err == nil {
			resp, err = h.requestMissed(ctx, node)
		}
		if err != nil { // the member keeps its list of missed minutes, so the next round can request it again
			h.cfg.Log.Debug("failed to get missed minutes from member", "member", node, "err", err)
			complete = false
			if stores[i].GetWrittenTo() != 0 && health.HeardWithin(m, health.ContactTimeout(m)) {
				h.summaries.current[node] = summaryOf(stores[i])
			}
			continue
		}
		out = append(out, missedList{node, resp})
	}
	return out, complete
}

// errStateBehind postpones a member's list, whose writes may belong to epochs that this node does not know yet. A repair
// would skip their replicas and still acknowledge the list.
var errStateBehind = errors.New("the member has a newer control state")

// missedTimeout is the timeout for requesting a member's list of missed minutes.
const missedTimeout = 3 * time.Second

func (h *Healer) requestMissed(ctx context.Context, node string) (*peerpb.MissedResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, missedTimeout)
	defer cancel()
	conn, err := h.cfg.Dial(ctx, node)
	if err != nil {
		return nil, err
	}
	return peerpb.NewRepairClient(conn).Missed(ctx, &peerpb.MissedRequest{Store: h.cfg.Store[:], Filled: h.filledLists[node]})
}
