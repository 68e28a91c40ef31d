package repair

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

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
	// Health is what this node knows of the members.
	Health func() []*clusterpb.Health
	// Dial connects to a member's door.
	Dial func(ctx context.Context, node string) (*grpc.ClientConn, error)
	Data Data
	// Watermarks records this store's progress as a backfill target.
	Watermarks *Watermarks
	// Missed answers for what this node itself has coordinated.
	Missed Misses
	// Ready reports whether this node's tenants are open and its clock is right.
	Ready func() bool
	// EarliestTime decides which samples have expired and need no repair. Default time.Now.
	EarliestTime func() time.Time
	// Window is the width of a block.
	Window time.Duration
	// Series is how many series this store has in memory.
	Series func() int64
	// File is where the healer keeps what a restart must not forget.
	File string
	// Every is how often the other members are asked. Default 5s, or Settle if that is less.
	Every time.Duration
	// Settle is how long no sample was missed before the healer begins. It fetches all at once:
	// a fill costs by the series, not by the sample. Default 30s.
	Settle time.Duration
	Log    *slog.Logger
	Reg    prometheus.Registerer

	// clock is EarliestTime as it was configured; see holdExpiry.
	clock func() time.Time
}

// maxSettleWaits is how many times Settle the healer waits for a pause in the misses before it fetches
// anyway: two minutes by default. Each fetch writes a block for each tenant that lacks samples.
const maxSettleWaits = 4

// longAgo is how far back the healer looks for what was written.
const longAgo = 30 * 24 * time.Hour

// Healer fetches what this node's store lacks.
type Healer struct {
	cfg      Config
	progress progress
	gaps     openGaps
	met      *metrics
	// filled is the number of the last list of each member that was worked off.
	filled map[string]uint64
	// waits is since when there is something to fetch.
	waits time.Time
	// first are the numbers of the members' lists at that time.
	first map[string]uint64
	// rechecks has an entry for each peer with which a window must be compared a second time.
	rechecks map[ring.Store]recheck
	// uncompared is what deleted tenants may lack.
	uncompared uncompared
	// tried are gaps that were compared and could not be ended.
	tried    map[tsdb.Interval]comparedGap
	refusals refusals
	memory   *memory // nil until File was read
	// silence is how long a member may take for its next message. Default maxSilence.
	silence time.Duration
	// checkSpace is called before each block is written, unless it is nil.
	checkSpace func() error
}

// New makes a healer. Run runs it.
func New(cfg Config) *Healer {
	if cfg.EarliestTime == nil {
		cfg.EarliestTime = time.Now
	}
	cfg.holdExpiry()
	cfg.Settle = cmp.Or(cfg.Settle, 30*time.Second)
	cfg.Every = cmp.Or(cfg.Every, min(cfg.Settle, 5*time.Second))
	cfg.Window = max((cfg.Window + time.Minute - 1).Truncate(time.Minute), time.Minute) // windows have whole minutes here
	h := &Healer{cfg: cfg, filled: map[string]uint64{}, tried: map[tsdb.Interval]comparedGap{}, rechecks: map[ring.Store]recheck{}}
	h.refusals.byWindow = map[int64]refusal{}
	h.met = newMetrics(cfg.Reg, &h.progress)
	return h
}

// longestPause is how long the healer rests at most after a failure.
const longestPause = 2 * time.Minute

// Run works until ctx ends.
func (h *Healer) Run(ctx context.Context) error {
	pause := h.cfg.Every
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(pause):
		}
		h.save()
		if !h.cfg.State().Supports(state.Healing) || !h.cfg.Ready() {
			continue
		}
		err := h.round(ctx)
		if err == nil {
			err = cmp.Or(h.fillGaps(ctx), h.checkWindows(ctx))
		}
		if err := h.fetchRefused(ctx); err != nil && ctx.Err() == nil { // it has its own pauses
			h.met.failures.Inc()
			h.cfg.Log.Warn("samples that only this node refused are not all here yet, it tries again", "pause", h.refusals.pause, "err", err)
		}
		if err == nil || ctx.Err() != nil {
			pause = h.cfg.Every
			continue
		}
		pause = min(2*pause, longestPause)
		h.met.failures.Inc()
		h.progress.holdUp(err)
		h.cfg.Log.Warn("samples that this node missed are not all here yet, it tries again", "pause", pause, "err", err)
	}
}

// Close saves what other replicas missed until the end. Run has ended, and so have all writes.
func (h *Healer) Close() { h.save() }

// self is the number of this node's store; 0 if the state does not know it.
func (h *Healer) self(st *state.State) ring.Store {
	return ring.Store(st.StoreByID(h.cfg.Store[:]).GetNumber())
}

// missedList is what one member knows that this store lacks.
type missedList struct {
	node   string
	answer *peerpb.MissedResponse
}

// round fetches what the other members have noted, if there is something.
func (h *Healer) round(ctx context.Context) error {
	if st := h.cfg.State(); h.uncompared.returned(st) {
		h.cfg.Missed.Add(h.self(st), maps.Keys(h.uncompared.minutes), h.uncompared.written)
	}
	lists, complete := h.ask(ctx)
	minutes, quiet, written := map[int64]bool{}, h.cfg.Settle, ring.Period{Begin: math.MaxInt64, End: math.MinInt64}
	// A member may name no other times than those of samples.
	now, st := time.Now(), h.cfg.State()
	may := st.Reach()(ring.Period{Begin: now.Add(-longAgo).UnixMilli(), End: now.UnixMilli()})
	oldest, newest := diff.MinuteOf(may.Begin), diff.MinuteOf(may.End)
	for _, l := range lists {
		for _, t := range l.answer.GetTimes() {
			for n := max(diff.MinuteOf(t.GetMinTime()), oldest); n <= min(diff.MinuteOf(t.GetMaxTime()), newest); n++ {
				minutes[n] = true
			}
		}
		if len(l.answer.GetTimes()) > 0 {
			quiet = min(quiet, time.Duration(l.answer.GetQuietMs())*time.Millisecond)
			written = ring.Period{Begin: min(written.Begin, l.answer.GetWrittenFrom()), End: max(written.End, l.answer.GetWrittenTo())}
		}
	}
	if len(minutes) == 0 {
		if complete { // otherwise a bad connection would restart the wait again and again
			h.waits = time.Time{}
		}
		h.progress.end()
		return nil
	}
	if h.waits.IsZero() {
		h.waits, h.first = time.Now(), map[string]uint64{}
		for _, l := range lists {
			h.first[l.node] = l.answer.GetNumber()
		}
	}
	h.progress.begin(len(minutes))
	goOn := quiet < h.cfg.Settle
	if goOn && time.Since(h.waits) < maxSettleWaits*h.cfg.Settle {
		return nil
	}
	began := time.Now()
	written = written.Widen(clockSlack.Milliseconds())
	// What this node has noted for itself was found by a comparison, and may be on one other replica only.
	of := scope{written: written, acknowledged: lists[0].node != h.cfg.Node}
	if err := h.fetchAll(ctx, st, slices.Sorted(maps.Keys(minutes)), of, h.enough(st, written)); err != nil {
		return err
	}
	h.uncompared.add(append(deletedTenants(st), deletedTenants(h.cfg.State())...), minutes, written)
	for _, l := range lists {
		h.filled[l.node] = l.answer.GetNumber()
		if goOn { // the others may not have the newest samples yet
			h.filled[l.node] = h.first[l.node]
		}
	}
	h.cfg.Log.Info("this node has all samples that it missed", "minutes", len(minutes), "fetched", h.Progress().GetSamples(), "took", time.Since(began).Round(time.Millisecond))
	h.waits = time.Time{}
	_, _ = h.ask(ctx) // tells them
	h.progress.end()
	return nil
}

// ask returns the lists of this node and of the members that report one. complete is false if such a
// member did not respond.
func (h *Healer) ask(ctx context.Context) (out []missedList, complete bool) {
	complete = true
	if own := h.self(h.cfg.State()); h.cfg.Missed.Stores()[own] > 0 {
		out = append(out, missedList{h.cfg.Node, h.cfg.Missed.Answer(own, h.filled[h.cfg.Node])})
	}
	for _, m := range h.cfg.Health() {
		node := m.GetReport().GetNode()
		if node == h.cfg.Node || !slices.ContainsFunc(m.GetReport().GetMissedStores(), func(s *clusterpb.MissedStore) bool {
			return string(s.GetStore()) == string(h.cfg.Store[:])
		}) {
			continue
		}
		answer, err := h.askMember(ctx, node)
		if err != nil { // it keeps its list
			h.cfg.Log.Debug("not told what this node missed", "member", node, "err", err)
			complete = false
			continue
		}
		out = append(out, missedList{node, answer})
	}
	return out, complete
}

// askTimeout bounds a question to a member that may hang.
const askTimeout = 3 * time.Second

func (h *Healer) askMember(ctx context.Context, node string) (*peerpb.MissedResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	conn, err := h.cfg.Dial(ctx, node)
	if err != nil {
		return nil, err
	}
	return peerpb.NewRepairClient(conn).Missed(ctx, &peerpb.MissedRequest{Store: h.cfg.Store[:], Filled: h.filled[node]})
}

// windows divides ascending minutes into those of each block's window: a block never crosses its
// border.
func (h *Healer) windows(minutes []int64) (out [][]int64) {
	width := h.cfg.Window.Milliseconds()
	last := int64(0)
	for _, n := range minutes {
		w := n * time.Minute.Milliseconds() / width
		if len(out) == 0 || w != last {
			out = append(out, nil)
		}
		out[len(out)-1] = append(out[len(out)-1], n)
		last = w
	}
	return out
}
