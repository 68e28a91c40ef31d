package importer

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// ErrRules indicates that the rules of an import cannot be applied to a series.
var ErrRules = errors.New("the relabel rules fail")

// Rules relabels the series of an import. As in a write, the rules follow the split.
type Rules struct {
	// Text identifies the rules. It is part of a block's key.
	Text string
	// Apply returns a series' new labels, which are empty if the series is dropped.
	Apply func(labels.Labels) (labels.Labels, error)

	hasEffect atomic.Bool
}

// HasEffect reports whether the rules have changed or dropped a series so far.
func (r *Rules) HasEffect() bool { return r.hasEffect.Load() }

// applyRules returns the labels with which a selected series is stored, or empty labels if the rules drop it.
func (s *Selection) applyRules(sent *labels.Builder) (labels.Labels, error) {
	before := sent.Labels()
	if s.Split && !s.Keep {
		before = labels.NewBuilder(before).Del(s.Label).Labels()
	}
	after, err := s.Rules.Apply(before)
	if err == nil && !after.IsEmpty() && !after.Has(model.MetricNameLabel) {
		err = errors.New("the result has no metric name")
	}
	if err != nil {
		return labels.EmptyLabels(), fmt.Errorf("%w for %.300s: %w", ErrRules, before.String(), err)
	}
	if !labels.Equal(before, after) {
		s.Rules.hasEffect.Store(true)
	}
	return after, nil
}

// isKept reports whether the rules, if any, keep a selected series.
func (s *Selection) isKept(sent *labels.Builder) (bool, error) {
	if s.Rules == nil {
		return true, nil
	}
	after, err := s.applyRules(sent)
	return !after.IsEmpty(), err
}

// HasRules reports whether relabel rules may change any label of the block's series.
func (b ImportBlock) HasRules() bool { return b.share != nil && b.share.of.Rules != nil }

// ShownWithoutRules is like Shown for an import without relabel rules.
func (b ImportBlock) ShownWithoutRules() func(labels.Labels) labels.Labels {
	write := b.sentLabels()
	removed := b.RemovedLabel()
	return func(ls labels.Labels) labels.Labels { return write(ls).Del(removed).Labels() }
}
