package rulebackfill

import (
	"context"
	"fmt"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cluster/state"
)

// RefusedError is the refusal of a rule that a backfill cannot evaluate as the cluster does.
type RefusedError struct {
	Rule, Reason string
	// Others has the names of the rules that can be computed without it.
	Others []string
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("rule %s cannot be evaluated as the cluster does: %s", state.Quote(e.Rule), e.Reason)
}

// refuse returns a RefusedError for the first of the sorted rules that has a reason, or nil.
func refuse(sorted []*Rule, reasons map[*Rule]string) error {
	i := slices.IndexFunc(sorted, func(r *Rule) bool { return reasons[r] != "" })
	if i < 0 {
		return nil
	}
	mayBeRefused := func(r *Rule) bool { return reasons[r] != "" || r.mayReadItself() || r.readsResultsAtFixedTime() }
	return &RefusedError{Rule: sorted[i].Name(), Reason: reasons[sorted[i]], Others: namesWithout(sorted, mayBeRefused)}
}

func (r *Rule) mayReadItself() bool {
	return slices.ContainsFunc(r.parents, func(p parent) bool { return p.Rule == r })
}

func (r *Rule) readsResultsAtFixedTime() bool {
	return slices.ContainsFunc(r.parents, func(p parent) bool { return p.read.AtMs != nil })
}

// checkExpressions refuses the rules whose text shows that they cannot be evaluated. It takes the results of inOrder.
func checkExpressions(sorted, circular []*Rule) error {
	reasons := map[*Rule]string{}
	for _, r := range sorted {
		reasons[r] = r.reasonToRefuse(sorted)
	}
	for _, r := range circular {
		reasons[r] = "it reads its own results, or depends on a rule that does"
	}
	return refuse(slices.Concat(sorted, circular), reasons)
}

func (r *Rule) reasonToRefuse(computed []*Rule) string {
	for _, read := range r.reads {
		if read.AtMs == nil && -read.Offset > r.group.QueryOffset() {
			return "it reads samples that are later than its query_offset allows, so the cluster evaluates it before they exist"
		}
	}
	for _, p := range r.parents {
		readsAhead := p.read.Offset < 0 && p.read.AtMs == nil
		if readsAhead && p.Rule != r && slices.Contains(computed, p.Rule) {
			return laterResultsReason(p)
		}
		isConfusable := func(other parent) bool { return other.delay != p.delay && other.mayEqual(p.Rule) }
		if p.isNamed() && p.isLate() && slices.ContainsFunc(r.parents, isConfusable) {
			return fmt.Sprintf("only some of the rules that record %s run before it, and no fixed label tells their results apart", state.Quote(p.Name()))
		}
	}
	return ""
}

func laterResultsReason(p parent) string {
	return fmt.Sprintf("it may read later results of %s, so that rule needs an earlier backfill of its own", state.Quote(p.Name()))
}

// checkFixedTimes refuses the rules whose @ modifier reads results of this run from after the start.
func (o Options) checkFixedTimes() error {
	reasons := map[*Rule]string{}
	for _, r := range o.Rules {
		for _, p := range r.parents {
			readsAhead := p.read.AtMs != nil && *p.read.AtMs-p.read.Offset.Milliseconds() > o.StartMs
			if readsAhead && p.Rule != r && slices.Contains(o.Rules, p.Rule) {
				reasons[r] = laterResultsReason(p)
			}
		}
	}
	return refuse(o.Rules, reasons)
}

// checkAlerts refuses the rules that read the series of alerts, unless the tenant has such series from before the start.
func (o Options) checkAlerts(ctx context.Context) error {
	reasons := map[*Rule]string{}
	for _, r := range o.Rules {
		searched := map[string]bool{}
		for _, p := range r.parents {
			if !p.isAlert {
				continue
			}
			selector := append(slices.Clip(p.read.Matchers), labels.MustNewMatcher(labels.MatchEqual, model.MetricNameLabel, p.Name()))
			if key := fmt.Sprint(selector); !searched[key] {
				searched[key] = true
				lacks, err := o.lacksAlerts(ctx, selector, p.isNamed())
				if err != nil {
					return err
				}
				if lacks {
					reasons[r] = fmt.Sprintf("it reads %s, which a backfill does not compute, and the tenant has no such series from before --start", p.Name())
				}
			}
		}
	}
	return refuse(o.Rules, reasons)
}

func (o Options) lacksAlerts(ctx context.Context, selector []*labels.Matcher, isNamed bool) (bool, error) {
	if !isNamed {
		if found, err := o.Client.MayHaveSeries(ctx, selector, o.StartMs, o.NowMs); !found {
			return false, err
		}
	}
	found, err := o.Client.MayHaveSeries(ctx, selector, 0, o.StartMs)
	return !found, err
}

// An earlyReader is a selector without one name, whose rule does not run after a rule whose results it may match.
type earlyReader struct {
	rule     *Rule
	selector []*labels.Matcher
}

// earlyReadersOf returns the selectors that must not match the results of the sorted rule at an index.
func earlyReadersOf(sorted []*Rule, i int) (all []earlyReader) {
	for _, r := range sorted[:i+1] {
		for _, p := range r.parents {
			if p.Rule == sorted[i] {
				all = append(all, earlyReader{r, p.read.Matchers})
			}
		}
	}
	return all
}

// checkReaders refuses a rule whose selector matches a result that the rule could not see. isNew is false if the result is stored.
func (r *recorder) checkReaders(series labels.Labels, isNew bool) error {
	for _, reader := range r.earlyReaders {
		switch {
		case !matches(reader.selector, series):
		case reader.rule == r.Rule:
			return refuse(r.run.Rules, map[*Rule]string{r.Rule: fmt.Sprintf("a selector matches its own result %s", series)})
		case isNew:
			return refuse(r.run.Rules, map[*Rule]string{reader.rule: fmt.Sprintf("a selector matches %s, whose rule needs an earlier backfill of its own", series)})
		}
	}
	return nil
}
