package tsdb

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
)

// An ExemplarShare iterates over the exemplars of a write request that are sent to one node,
// grouped by series in any order. Its data is valid only during the append call.
type ExemplarShare interface {
	// Next advances to the next series and reports whether one exists.
	Next() bool
	// Labels and Hash behave like the Share methods of the same name.
	Labels() []byte
	Hash() uint64
	// Exemplar returns the next exemplar of the current series: its labels (encoded like series
	// labels, possibly empty), its timestamp in Unix milliseconds, and its value.
	Exemplar() (labels []byte, t int64, v float64, ok bool)
}

// AppendExemplars appends a share of exemplars and sets the outcome of each in out, in share order.
// A tenant keeps its newest Settings.Exemplars exemplars. The errors are the same as for Append.
// The refusal outcomes are:
//
//   - SeriesLimit: the series is not in the head, and an exemplar does not create a series.
//   - BadLabels: the labels are unsorted or longer than 128 characters.
//   - Conflict: the exemplar is older than the newest exemplar of its series and is not already
//     stored.
func (d *DB) AppendExemplars(ctx context.Context, key Key, share ExemplarShare, out []Outcome) error {
	fail := func(err error) error {
		setAll(out, Failed)
		d.met.countExemplars(out)
		return fmt.Errorf("append exemplars to %s: %w", key, err)
	}
	t, e, err := d.lockEngine(ctx, key)
	if err != nil {
		return fail(err)
	}
	defer t.unlockEngine(e)
	if err := e.appendExemplars(context.WithoutCancel(ctx), share, out); err != nil {
		return fail(err)
	}
	d.met.countExemplars(out)
	return nil
}

// appendExemplars appends a share of exemplars with a single appender.
func (e *engine) appendExemplars(ctx context.Context, share ExemplarShare, out []Outcome) error {
	if err := e.exemplars.grow(e, int64(len(out))); err != nil {
		return err
	}
	p := exemplarPass{engine: e, app: e.db.AppenderV2(ctx), out: out, deleted: newDeletedFilter(e)}
	p.refs, _ = p.app.(storage.GetRef)
	p.sink, _ = p.app.(storage.ExemplarAppenderV2)
	setAll(out, Failed)
	for share.Next() && p.i < len(out) {
		p.series(share)
	}
	if err := e.commit(p.app); err != nil {
		return err
	}
	window := e.ooo.width()
	for _, g := range p.sent {
		var fresh bool
		if out[g.i], fresh = e.exemplars.taken.take(g.series, orderOf(g.Exemplar), out[g.i] == Stored, window); fresh {
			e.exemplars.added(1)
		}
	}
	return nil
}

// exemplarPass holds the state of one appender while it appends a share of exemplars.
type exemplarPass struct {
	engine *engine
	app    storage.AppenderV2
	refs   storage.GetRef
	sink   storage.ExemplarAppenderV2
	out    []Outcome
	i      int            // index of the next exemplar in the share
	sent   []sentExemplar // exemplars that have valid labels and belong to known series

	deleted deletedFilter
}

// sentExemplar is an exemplar together with its position in the share.
type sentExemplar struct {
	exemplar.Exemplar
	series uint64 // hash of the series labels
	i      int    // index in the share
}

// series appends the exemplars of the share's current series.
func (p *exemplarPass) series(share ExemplarShare) {
	ls, ok := keepLabels(string(share.Labels()))
	list := p.collect(share)
	if !ok {
		p.setOutcome(list, BadLabels)
		return
	}
	if len(list) == 0 {
		return
	}
	ref := p.engine.refs.find(p.engine.refs.id(share.Hash(), share.Labels()))
	if ref == 0 && p.refs != nil {
		ref, _ = p.refs.GetRef(ls, ls.Hash())
	}
	if ref == 0 || p.sink == nil {
		p.setOutcome(list, SeriesLimit)
		return
	}
	slices.SortFunc(list, func(a, b sentExemplar) int { return orderOf(a.Exemplar).compare(orderOf(b.Exemplar)) })
	all := make([]exemplar.Exemplar, len(list))
	for k := range list {
		all[k] = list[k].Exemplar
	}
	_, err := p.sink.AppendExemplars(ref, ls, all)
	if errors.Is(err, storage.ErrNotFound) {
		p.setOutcome(list, SeriesLimit)
		return
	}
	var partial *storage.AppendPartialError
	if err != nil && !errors.As(err, &partial) {
		return // the outcome of these exemplars remains Failed
	}
	p.setOutcome(list, Stored)
	if partial != nil {
		for _, one := range partial.ExemplarErrors {
			p.out[list[one.Index].i] = BadLabels
			if errors.Is(one.Err, storage.ErrOutOfOrderExemplar) {
				p.out[list[one.Index].i] = Conflict
			}
		}
	}
	hash := ls.Hash()
	for _, g := range list {
		if p.out[g.i] != BadLabels {
			g.series = hash
			p.sent = append(p.sent, g)
		}
	}
}

// collect returns copies of the current series' exemplars. Exemplars with invalid labels are marked
// BadLabels and left out.
func (p *exemplarPass) collect(share ExemplarShare) (list []sentExemplar) {
	for p.i < len(p.out) {
		raw, t, v, ok := share.Exemplar()
		if !ok {
			return list
		}
		if p.deleted.discards(share.Labels(), t) {
			p.out[p.i] = Stored
			p.i++
			continue
		}
		ls := labels.EmptyLabels()
		if len(raw) > 0 {
			if ls, ok = keepLabels(string(raw)); !ok {
				p.out[p.i] = BadLabels
				p.i++
				continue
			}
		}
		one := exemplar.Exemplar{Labels: ls, Value: v, Ts: t, HasTs: true}
		if math.IsNaN(v) && p.engine.exemplars.taken.has(share.Hash(), orderOf(one)) { // the TSDB would store it again
			p.out[p.i] = Stored
		} else {
			list = append(list, sentExemplar{Exemplar: one, i: p.i})
		}
		p.i++
	}
	return list
}

func (p *exemplarPass) setOutcome(list []sentExemplar, o Outcome) {
	for _, g := range list {
		p.out[g.i] = o
	}
}

// everySeries matches all series, because every series has a metric name.
var everySeries = labels.MustNewMatcher(labels.MatchNotEqual, model.MetricNameLabel, "")

func setAll(out []Outcome, o Outcome) {
	for i := range out {
		out[i] = o
	}
}

// Exemplars returns the tenant's exemplars in the inclusive range [mint, maxt], in milliseconds,
// for series that match any of the selectors, sorted by labels. The errors are the same as for
// ChunkQuerier.
func (d *DB) Exemplars(ctx context.Context, key Key, mint, maxt int64, selectors ...[]*labels.Matcher) ([]exemplar.QueryResult, error) {
	// Do not open an idle tenant, whose samples are all in blocks. WAL replay restores only exemplars that
	// are newer than the blocks, so it would restore none.
	if t, err := d.find(key); err == nil && t.isIdle() {
		return nil, nil
	}
	t, e, err := d.openForRead(ctx, key)
	if err != nil || e == nil {
		return nil, err
	}
	defer t.release(e)
	found, err := e.selectExemplars(ctx, mint, maxt, selectors...)
	if err != nil {
		return nil, fmt.Errorf("query exemplars: %w", err)
	}
	return d.cfg.Deletions(key).Exemplars(t.erasure.hiddenExemplars().Exemplars(found)), nil
}

func (e *engine) selectExemplars(ctx context.Context, mint, maxt int64, selectors ...[]*labels.Matcher) ([]exemplar.QueryResult, error) {
	q, err := e.db.ExemplarQuerier(ctx)
	if err != nil {
		return nil, err
	}
	return q.Select(mint, maxt, selectors...)
}

// openForRead opens the tenant's engine for reading; the caller must release it. If the tenant has
// no directory, the engine and the error are both nil.
func (d *DB) openForRead(ctx context.Context, key Key) (*tenant, *engine, error) {
	t, err := d.find(key)
	if err != nil {
		return nil, nil, fmt.Errorf("query: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, readWait)
	defer cancel()
	e, err := t.enter(ctx, false)
	if err != nil {
		return nil, nil, fmt.Errorf("query: %w", err)
	}
	return t, e, nil
}
