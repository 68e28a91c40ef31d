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

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
)

// Config is what a Filter works with. All fields are required.
type Config struct {
	Views *view.Fence
	// Ask asks the replicas which times are covered; see quorum.Writer.Ask.
	Ask func(ctx context.Context, r quorum.Request, dueBefore time.Time) []peerpb.Outcome
	// Commit returns when choices are in the control state.
	Commit func(context.Context, []*clusterpb.SenderChoice) error
	// CommitTimeout bounds a call of Commit.
	CommitTimeout time.Duration
	// Now is this node's clock.
	Now func() time.Time
	Log *slog.Logger
}

// Filter takes the samples out of writes that need not be stored, or not yet. Run commits its choices.
type Filter struct {
	cfg Config
	*chooser
}

// New returns a Filter.
func New(cfg Config) *Filter { return &Filter{cfg: cfg, chooser: newChooser(cfg)} }

// Grouping returns how the series of one request of a tenant are grouped; nil if it stores all copies. Senders
// beyond the tenant's bounds keep their replica label. now is the cluster's time.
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

// Verdict is what Apply has decided. The zero value means that the batch is stored as it is.
type Verdict struct {
	// Senders is for quorum.Request.
	Senders []uint32

	counts  account.HACounts
	covered account.Dropped
	waiting account.Reason
	// unanswered means that some wait because too few replicas have answered.
	unanswered bool
	retryIn    time.Duration
	kept       []bool // for each sample and exemplar that the batch had; nil: all
}

// sender is a sender of a batch.
type sender struct {
	wire.Sender
	id    uint32
	group *clusterpb.SenderGroup // nil unless it is a standby
	// preferredID is that of the group's preferred sender. standbyID differs from group to group.
	preferredID, standbyID uint32
	// lateBefore is for a sender that is no standby: another sender may have stored samples before this time.
	lateBefore int64
	// fills means that the sender is not known to be preferred. filled is the newest of its samples that are stored.
	fills  bool
	filled int64
	// returns means that the standby has been silent until less than failover ago.
	returns  bool
	evidence evidence
}

// senderID is what replicas know a sender by. It is never 0.
func senderID(name string) uint32 { return max(uint32(xxhash.Sum64String(name)), 1) }

// handover is how long after a change of the preferred sender its samples may be near those of the previous one.
const handover = 2 * time.Minute

// newSender returns a sender of a batch. g is its group; nil if no sender is preferred yet. recorded means
// that g has all times at which other senders have stored samples.
func newSender(s wire.Sender, g *clusterpb.SenderGroup, now time.Time, failover time.Duration, recorded bool) sender {
	out := sender{Sender: s, fills: g.GetPreferred() != s.Name, id: senderID(s.Name), standbyID: senderID(s.Group + "\xff" + s.Name)}
	// Replicas of older releases take a run of preferredID as cover, also for that sender itself. They know no
	// run of a standbyID.
	out.preferredID = out.standbyID
	switch {
	case g != nil && g.GetPreferred() != s.Name:
		out.group, out.preferredID = g, senderID(g.GetPreferred())
	case g == nil || g.GetPrevious() != "" && now.Sub(time.UnixMilli(g.GetSinceMs())) < handover:
		out.lateBefore = math.MaxInt64
	default: // a standby's sample is stored when it is as old as failover
		out.lateBefore = now.Add(-failover / 2).UnixMilli()
		if recorded {
			out.lateBefore = min(out.lateBefore, othersUntil(g))
		}
	}
	return out
}

// Apply removes the covered and the waiting samples from a batch of a tenant that exists.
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
		senders[k] = newSender(s, groups.Find(s.Group), now, r.Tenant.HA.Failover, r.View.RecordsFills && !r.View.IsCutOff())
	}
	if asked := seriesToAsk(b, senders); len(asked) > 0 {
		f.judge(ctx, r, senders, asked, now, &v)
		b.Keep(v.kept)
		f.recordFills(ctx, r, senders, now)
	}
	v.Senders = idsOf(b.Senders.Of, func(k int32) uint32 { return senders[k].id })
	return v
}

// idsOf returns an id for each series, or one if they all have the same sender.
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

// judge asks the replicas about some series, and decides on each of their samples.
func (f *Filter) judge(ctx context.Context, r quorum.Request, senders []sender, asked []int, now time.Time, v *Verdict) {
	b, failover := r.Batch, r.Tenant.HA.Failover
	outcomes := f.ask(ctx, r, senders, asked, now, false)
	if slices.Contains(outcomes, peerpb.Outcome_ASK_WITH_LABELS) {
		outcomes = f.ask(ctx, r, senders, asked, now, true)
	}
	for k := range slices.Backward(senders) {
		if last := len(outcomes) - 1; senders[k].group != nil {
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
				if outcome = peerpb.Outcome_STORED; k == int(s.Samples)-1 { // else the standby scrapes the series again
					outcome = peerpb.Outcome_SENDER_ABSENT
					frame.Postpone(now.UnixMilli()) // the marker must follow the preferred sender's last sample
				}
			}
			t, marker := frame.Scrape()
			var left time.Duration
			if who.group != nil && (!marker || outcome != peerpb.Outcome_SENDER_ABSENT) { // else all senders have ended the series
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

// waitFor returns how much longer a sample of that age waits if it is not covered; 0 or less: it is stored now.
func waitFor(why peerpb.Outcome, returns bool, age, failover time.Duration) time.Duration {
	switch {
	case age < -failover: // a time in the future would hold back all that follows it
		return 0
	case returns: // the replicas end that
		return failover
	case why == peerpb.Outcome_SENDER_NOT_DUE:
		// Series that are scraped as seldom as failover would be stored from both senders otherwise. The default
		// is enough for an interval of a minute.
		return failover*8/3 - age
	default:
		return failover - age
	}
}

// retriesPerFailover is about how often a sample that stays uncovered is sent. More would cost the node work, and
// fewer would hold a healthy standby back for longer than it needs. So would a longer pause than longestRetry.
const retriesPerFailover, longestRetry = 6, 10 * time.Second

// wait counts a sample that has to come again, and is stored if it does after so long.
func (v *Verdict) wait(who *sender, why peerpb.Outcome, left time.Duration, series func() string) {
	v.unanswered = v.unanswered || why == peerpb.Outcome_FAILED
	if v.waiting.Count++; v.waiting.Count == 1 {
		v.waiting.Text = fmt.Sprintf("%q is a standby in group %q, and waits for the samples of %q", who.Name, who.Group, who.group.GetPreferred())
		v.waiting.Series = series()
	}
	v.retryIn = max(v.retryIn, left)
}

// AddTo adds the samples that were taken out of a batch to the result of the others.
func (v *Verdict) AddTo(r *account.Result) {
	r.Dropped.Add(v.covered)
	r.HA = v.counts
	if v.unanswered {
		v.waiting.Text = "too few replicas have said what the preferred sender has stored"
		r.Fail(v.waiting, http.StatusServiceUnavailable, "")
	} else if v.waiting.Count > 0 {
		r.Wait(v.waiting, strconv.Itoa(int((v.retryIn+time.Second-1)/time.Second)))
	}
	kept, each := v.kept, r.EachRefused
	if kept == nil || each == nil {
		return
	}
	r.EachRefused = func(f func(sample int)) {
		var places []int // in the batch as it was
		for k := range kept {
			if kept[k] {
				places = append(places, k)
			}
		}
		each(func(sample int) { f(places[sample]) })
	}
}
