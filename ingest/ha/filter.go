package ha

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
)

// Config holds the dependencies of a Filter. All fields are required.
type Config struct {
	Views *view.Fence
	// Ask queries the replicas for which samples duplicate another sender's stored samples; see
	// quorum.Writer.Ask.
	Ask func(ctx context.Context, r quorum.Request, dueBefore time.Time) []peerpb.Outcome
	// Commit commits choices of preferred senders to the control state.
	Commit func(context.Context, []*clusterpb.SenderChoice) error
	// CommitTimeout is the timeout for a call of Commit.
	CommitTimeout time.Duration
	// Now is this node's clock.
	Now func() time.Time
	Log *slog.Logger
}

// Filter deduplicates writes from HA senders. It removes duplicate samples, and samples that a
// standby sender must retry later. Run commits its choices of preferred senders.
type Filter struct {
	cfg Config
	*chooser
}

// New returns a Filter.
func New(cfg Config) *Filter { return &Filter{cfg: cfg, chooser: newChooser(cfg)} }

// Grouping returns the configuration that assigns the series of one request to HA senders, or nil
// if the tenant does not deduplicate. Senders that exceed the tenant's limits keep their replica
// label. The now argument is the cluster's time.
func Grouping(t view.Tenant, now time.Time) *wire.Grouping {
	if t.HA == nil {
		return nil
	}
	var room int
	var added map[string]bool
	accept := func(s wire.Sender) bool {
		if max(len(s.Group), len(s.Name)) > sendergroup.MaxNameBytes {
			return false
		}
		if added[s.Group] || t.Groups.Find(s.Group) != nil {
			return true
		}
		if added == nil {
			added, room = map[string]bool{}, t.HA.MaxGroups-t.Groups.Live(now.UnixMilli())
		}
		if len(added) >= room {
			return false
		}
		added[s.Group] = true
		return true
	}
	return &wire.Grouping{ReplicaLabel: t.HA.ReplicaLabel, ClusterLabels: t.HA.ClusterLabels, Accept: accept}
}

// Confine returns the grouping for the senders whose token has the bound labels. They get their own groups, because they
// could otherwise become the preferred sender of any group, and delay its servers. If the replica label is bound, they
// are not deduplicated, because its removal would let them write to the series of others. g and the result may be nil.
func Confine(g *wire.Grouping, bound labels.Labels) *wire.Grouping {
	if g == nil || bound.IsEmpty() {
		return g
	}
	if bound.Has(g.ReplicaLabel) {
		return nil
	}
	others := labels.NewBuilder(bound).Del(g.ClusterLabels...).Labels()
	if others.IsEmpty() {
		return g
	}
	confined := *g
	confined.Suffix = others.String()
	if len(confined.Suffix) > sendergroup.MaxNameBytes/2 { // a group with a longer name is not deduplicated
		confined.Suffix = fmt.Sprintf("{%016x}", xxhash.Sum64String(confined.Suffix))
	}
	return &confined
}

// Verdict is the result of Apply. The zero value means that the batch is stored unchanged.
type Verdict struct {
	// Senders holds the HA sender ID of each series, to be passed on in quorum.Request.Senders.
	Senders []uint32

	counts  account.HACounts
	covered account.Dropped
	waiting account.Reason
	// unanswered is true if some samples must be retried because too few replicas responded.
	unanswered bool
	retryIn    time.Duration
	kept       []bool // whether each original sample and exemplar was kept; nil if all were
}

// sender is the deduplication state of one sender of a batch.
type sender struct {
	wire.Sender
	id    uint32
	group *clusterpb.SenderGroup // the sender's HA group; nil unless the sender is a standby
	// preferredID is the ID of the group's preferred sender. standbyID identifies this sender
	// together with its group.
	preferredID, standbyID uint32
	// lateBefore is the timestamp before which this sender's samples must be checked for
	// duplicates, because another sender may have stored samples for that time. It is not used for
	// standbys, whose samples are always checked.
	lateBefore int64
	// The `fills` field is true if this sender's samples may be stored in place of the preferred sender's,
	// which is assumed unless this sender is known to be the preferred one. The `filled` field is then the
	// timestamp of this sender's newest sample that will be stored.
	fills  bool
	filled int64
	// returns is true if this standby started or resumed sending less than the failover
	// timeout ago.
	returns  bool
	evidence evidence
}

// senderID returns the ID by which replicas identify a sender. It is never 0.
func senderID(name string) uint32 { return max(uint32(xxhash.Sum64String(name)), 1) }

// handover is how long after a change of the preferred sender the new sender's samples may overlap
// with the previous sender's.
const handover = 2 * time.Minute

// newSender returns the deduplication state for an HA sender of a batch. g is the sender's HA group,
// or nil if the group has no preferred sender yet. The `recorded` argument is true if g can be trusted
// to cover all times at which samples from the group's other senders were stored.
func newSender(s wire.Sender, g *clusterpb.SenderGroup, now time.Time, failover time.Duration, recorded bool) sender {
	out := sender{Sender: s, fills: g.GetPreferred() != s.Name, id: senderID(s.Name), standbyID: senderID(s.Group + "\xff" + s.Name)}
	// Replicas skip the questions of a sender whose preferredID is 0. No samples are stored under a standbyID.
	out.preferredID = out.standbyID
	switch {
	case g != nil && g.GetPreferred() != s.Name:
		out.group, out.preferredID = g, senderID(g.GetPreferred())
	case g == nil || g.GetPrevious() != "" && now.Sub(time.UnixMilli(g.GetSinceMs())) < handover:
		out.lateBefore = math.MaxInt64
	default: // only old samples can be duplicates, because a standby's samples are not stored until the failover timeout has passed
		out.lateBefore = now.Add(-failover / 2).UnixMilli()
		if recorded {
			out.lateBefore = min(out.lateBefore, othersUntil(g))
		}
	}
	return out
}

// Apply removes from a batch the samples that duplicate another HA sender's samples, and the
// samples that a standby must retry later. The batch's tenant must exist.
func (f *Filter) Apply(ctx context.Context, r quorum.Request) (v Verdict) {
	b := r.Batch
	v.counts = account.HACounts{Incomplete: b.Senders.Incomplete, BeyondBounds: b.Senders.NotAccepted}
	if len(b.Senders.List) == 0 || r.Tenant.HA == nil {
		return v
	}
	groups := f.groupsOf(ctx, r)
	now := r.View.Now(f.cfg.Now())
	senders := make([]sender, len(b.Senders.List))
	for k, s := range b.Senders.List {
		senders[k] = newSender(s, groups.Find(s.Group), now, r.Tenant.HA.Failover, !r.View.IsCutOff())
	}
	if asked := seriesToAsk(b, senders); len(asked) > 0 {
		f.judge(ctx, r, senders, asked, now, &v)
		b.Keep(v.kept)
		f.recordFills(ctx, r, senders, now)
	}
	v.Senders = idsOf(b.Senders.Of, func(k int32) uint32 { return senders[k].id })
	return v
}

// idsOf returns the sender ID of each series, or a single ID if all series have the same sender.
func idsOf(senders []int32, id func(sender int32) uint32) []uint32 {
	if len(senders) > 0 && !slices.ContainsFunc(senders, func(k int32) bool { return k != senders[0] }) {
		senders = senders[:1]
	}
	ids := make([]uint32, len(senders))
	for n, k := range senders {
		if k != wire.NoSender {
			ids[n] = id(k)
		}
	}
	return ids
}

// judge queries the replicas for duplicates of the given series' samples, and decides whether each
// sample is stored, dropped or retried later.
func (f *Filter) judge(ctx context.Context, r quorum.Request, senders []sender, asked []int, now time.Time, v *Verdict) {
	b, failover := r.Batch, r.Tenant.HA.Failover
	outcomes := f.ask(ctx, r, senders, asked, now, false)
	if slices.Contains(outcomes, peerpb.Outcome_ASK_WITH_LABELS) {
		outcomes = f.ask(ctx, r, senders, asked, now, true)
	}
	for k := range slices.Backward(senders) {
		last := len(outcomes) - 1
		if senders[k].group != nil {
			senders[k].returns, outcomes = outcomes[last] == peerpb.Outcome_STANDBY_RETURNS, outcomes[:last]
		}
	}

	v.kept = slices.Repeat([]bool{true}, b.Items())
	var frame wire.Reader
	for _, n := range asked {
		s := b.Series[n]
		frame.Init(b.Frame(s))
		frame.Next()
		who, kind := &senders[b.Senders.Of[n]], frame.Kind()
		for k, outcome := range outcomes[:s.Samples] {
			if outcome == peerpb.Outcome_ENDED_LATER {
				outcome = peerpb.Outcome_STORED
				if k == int(s.Samples)-1 { // keep a stale marker only if no later sample shows that scraping has resumed
					outcome = peerpb.Outcome_SENDER_ABSENT
					frame.Postpone(now.UnixMilli()) // move the stale marker after the preferred sender's last sample
				}
			}
			t, marker := frame.Scrape()
			var left time.Duration
			isEnded := marker && outcome == peerpb.Outcome_SENDER_ABSENT // by all senders
			isStamped := b.Arrival != 0 && t == b.Arrival                // a retry would be a new sample
			if who.group != nil && !isEnded && !isStamped {
				left = waitFor(outcome, who.returns, now.Sub(time.UnixMilli(t)), failover)
			}
			v.kept[int(s.First)+k] = outcome != peerpb.Outcome_STORED && left <= 0
			switch {
			case outcome == peerpb.Outcome_STORED:
				v.covered.Count(kind, 1)
			case left > 0:
				v.wait(who, outcome, left, func() string { return b.Text(s) })
				continue
			case kind != wire.Exemplars && who.group != nil:
				v.counts.Standby++
			}
			if who.fills && outcome != peerpb.Outcome_STORED {
				who.filled = max(who.filled, t)
			}
			if kind != wire.Exemplars && !marker {
				who.evidence.count(outcome)
			}
		}
		outcomes = outcomes[s.Samples:]
	}
	v.counts.Covered = v.covered.Samples()
	v.retryIn = min(v.retryIn, failover/retriesPerFailover, longestRetry)
	f.weigh(r, senders, now)
}

// waitFor returns how much longer a standby's sample of the given age is held back if the preferred
// sender has not sent an equivalent sample. If the result is not positive, the sample is stored
// now.
func waitFor(why peerpb.Outcome, returns bool, age, failover time.Duration) time.Duration {
	switch {
	case age < -failover: // waiting for a future timestamp would block the sender's queue
		return 0
	case returns: // hold back the samples of a standby for as long as the replicas report that it has only just resumed sending
		return failover
	case why == peerpb.Outcome_SENDER_NOT_DUE:
		// The preferred sender's next scrape is not due yet, so wait longer. Otherwise series whose
		// scrape interval is as long as the failover timeout would be stored from both senders.
		// With the default timeout, this wait suffices for an interval of one minute.
		return failover*8/3 - age
	default:
		return failover - age
	}
}

// retriesPerFailover is roughly how often a standby retries a held-back sample within the failover
// timeout, and longestRetry is the longest pause between retries. More frequent retries would add
// load on the node; less frequent ones would delay a healthy standby unnecessarily.
const retriesPerFailover, longestRetry = 6, 10 * time.Second

// wait counts a sample that the standby must retry. The left argument is how much longer the sample
// is held back before it would be stored.
func (v *Verdict) wait(who *sender, why peerpb.Outcome, left time.Duration, series func() string) {
	v.unanswered = v.unanswered || why == peerpb.Outcome_FAILED
	if v.waiting.Count++; v.waiting.Count == 1 {
		v.waiting.Text = fmt.Sprintf("sender %q is a standby in HA group %q, waiting for the samples of the preferred sender %q", who.Name, who.Group, who.group.GetPreferred())
		v.waiting.Series = series()
	}
	v.retryIn = max(v.retryIn, left)
}

// AddTo adds the samples that Apply removed from a batch to r, the result of writing the remaining
// samples.
func (v *Verdict) AddTo(r *account.Result) {
	r.Dropped.Add(v.covered)
	r.HA = v.counts
	if v.unanswered {
		v.waiting.Text = "too few replicas reported which samples of the preferred sender they have stored"
		r.Fail(v.waiting, http.StatusServiceUnavailable, "")
	} else if v.waiting.Count > 0 {
		r.Wait(v.waiting, strconv.Itoa(int((v.retryIn+time.Second-1)/time.Second)))
	}
	kept, each := v.kept, r.EachRefused
	if kept == nil || each == nil {
		return
	}
	r.EachRefused = func(f func(sample int)) {
		var places []int // indexes of the kept samples in the original batch
		for k := range kept {
			if kept[k] {
				places = append(places, k)
			}
		}
		each(func(sample int) { f(places[sample]) })
	}
}
