package rulebackfill

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
)

const (
	// ownerAttempts and ownerPause give a node the time to load a new group.
	ownerAttempts = 20
	ownerPause    = 500 * time.Millisecond
)

// An end is the last timestamp that a backfill may write, because the cluster will not evaluate it.
type end struct {
	ms int64
	// reason is "" if only Options.EndMs limits the time.
	reason string
}

func (e end) orEarlier(other end) end {
	if other.ms < e.ms {
		return other
	}
	return e
}

// findEnds returns the end of each rule. A rule also ends before the first result that a parent still lacks.
func (o Options) findEnds(ctx context.Context) (map[*Rule]end, error) {
	groups := map[ruler.Key]ruler.Definition{}
	for _, r := range o.Rules {
		groups[r.group.Key] = r.group
		for _, p := range r.parents {
			groups[p.group.Key] = p.group
		}
	}
	groupEnds, err := o.findGroupEnds(ctx, groups)
	if err != nil {
		return nil, err
	}
	ends := map[*Rule]end{}
	for _, r := range o.Rules {
		own := end{ms: o.EndMs}.orEarlier(groupEnds[r.group.Key])
		for _, p := range r.parents {
			last, isComputed := ends[p.Rule]
			if !isComputed {
				last = groupEnds[p.group.Key]
			}
			if last.reason != "" {
				lacking := p.group.SampleTimeFrom(last.ms + 1)
				own = own.orEarlier(end{lacking - 1 + max(p.delay, p.read.Offset).Milliseconds(), "later results of " + state.Quote(p.Name()) + " are outstanding"})
			}
		}
		ends[r] = own
	}
	return ends, nil
}

// findGroupEnds takes each group's end from its checkpoint. Only the owner knows where a group without one begins, because
// it also evaluates the times for which senders' samples are outstanding.
func (o Options) findGroupEnds(ctx context.Context, groups map[ruler.Key]ruler.Definition) (map[ruler.Key]end, error) {
	ends, err := o.readCheckpoints(ctx, groups)
	if err != nil {
		return nil, err
	}
	unknown := map[ruler.Key]ruler.Definition{}
	for key, g := range groups {
		if _, found := ends[key]; found {
			continue
		}
		ends[key] = end{o.NowMs - (g.MaxLag() + g.QueryOffset()).Milliseconds(), "the group has completed no evaluation, and its owner does not report the first"}
		if ends[key].ms < o.EndMs {
			unknown[key] = g
		}
	}
	for attempt := 0; attempt < ownerAttempts && len(unknown) > 0; attempt++ {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(time.Duration(min(attempt, 1)) * ownerPause):
		}
		summaries, askedMs, err := o.Groups(ctx)
		if err != nil {
			return nil, fmt.Errorf("list the rule groups: %w", err)
		}
		for _, s := range summaries {
			key := ruler.Key{Tenant: s.Tenant, Namespace: s.Namespace, Group: s.Group}
			if g, wanted := unknown[key]; wanted && hasBegun(s) {
				openMs := askedMs - int64(math.Ceil(s.LagSeconds*1000))
				ends[key] = end{openMs - g.QueryOffset().Milliseconds() - 1, "the group's first evaluation follows"}
				delete(unknown, key)
			}
		}
	}
	return ends, nil
}

// hasBegun reports whether a group's owner has responded, and has decided at which time the group begins.
func hasBegun(s rules.GroupSummary) bool {
	return !s.LastEvaluation.IsZero() || s.DelayCauses.Has(cause.RecordingWaits) || (s.LagSeconds == 0 && s.Delay == "")
}

// readCheckpoints returns the ends of the groups that continue after a checkpoint.
func (o Options) readCheckpoints(ctx context.Context, groups map[ruler.Key]ruler.Definition) (map[ruler.Key]end, error) {
	var interval, offset time.Duration
	for _, g := range groups {
		interval = max(interval, g.Interval())
		offset = max(offset, g.QueryOffset())
	}
	ends := map[ruler.Key]end{}
	mint := o.NowMs - (ruler.MaxCheckpointAge + interval).Milliseconds()
	if o.EndMs < mint-offset.Milliseconds() {
		return ends, nil
	}
	spool, err := remote.NewSpool(o.Dir)
	if err != nil {
		return nil, err
	}
	defer spool.Close()
	reader := o.Client.NewReader([]*labels.Matcher{labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, ruler.CheckpointMetric)})
	reader.Skip = func(*remote.IncompleteError) {} // an earlier checkpoint is safe too
	if err := reader.Read(ctx, spool, mint, o.NowMs); err != nil {
		return nil, fmt.Errorf("read the rule groups' checkpoints: %w", err)
	}
	all := &sampleSet{ChunkSeriesSet: remote.Merge(spool.Series(0)), mint: mint, maxt: o.NowMs, failed: &err}
	for all.Next() {
		series := all.At()
		key := ruler.Key{Tenant: o.Rules[0].group.Tenant, Namespace: series.Labels().Get("namespace"), Group: series.Labels().Get("group")}
		g, wanted := groups[key]
		if !wanted || series.Labels().Len() != 3 { // another cluster's checkpoints have external labels
			continue
		}
		it := series.Iterator(nil)
		for it.Next() == chunkenc.ValFloat {
			at, seconds := it.At()
			ends[key] = end{min(int64(math.Round(seconds*1000)), at-g.QueryOffset().Milliseconds()), "the group's last completed evaluation"} // the offset may have grown
			if value.IsStaleNaN(seconds) {                                                                                                    // the group was deleted
				delete(ends, key)
			}
		}
		err = cmp.Or(err, it.Err())
	}
	return ends, cmp.Or(all.Err(), err)
}

// checkEnds returns an error if the cluster may now evaluate a time that has a new sample. outcomes is the result of Run.
func (o Options) checkEnds(ctx context.Context, outcomes []Outcome) error {
	if !slices.ContainsFunc(outcomes, func(one Outcome) bool { return one.Samples > 0 }) {
		return nil
	}
	o.EndMs = slices.MaxFunc(outcomes, func(a, b Outcome) int { return cmp.Compare(a.newestMs, b.newestMs) }).newestMs
	ends, err := o.findEnds(ctx)
	if err != nil {
		return err
	}
	for i, r := range o.Rules {
		if outcomes[i].Samples > 0 && outcomes[i].newestMs > ends[r].ms {
			return fmt.Errorf("the cluster may now evaluate rule %s for the times after %s", state.Quote(r.Name()), remote.TimeText(ends[r].ms))
		}
	}
	return nil
}
