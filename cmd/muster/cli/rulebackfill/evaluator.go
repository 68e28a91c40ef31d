package rulebackfill

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
)

// firstStride is the number of evaluation times in a rule's first query. Later queries have as many as fit in memory.
const firstStride = 120

// An evaluator returns a rule's results at single times. It evaluates the following times at its step in the same query.
type evaluator struct {
	rule   *Rule
	engine *promql.Engine
	inputs *inputs
	stepMs int64
	// isInstant is true if a range query would not return the results of the cluster's instant queries.
	isInstant bool
	stride    int64
	// untilMs is the last time that is evaluated in advance.
	untilMs int64
	loaded  steps
}

// steps is the result of one query.
type steps struct {
	query           promql.Query // owns the matrix
	firstMs, lastMs int64
	matrix          promql.Matrix
	err             error
}

// A sampleMap holds samples by the hash of their labels.
type sampleMap map[uint64]promql.Sample

// An evaluation is a rule's result at one time.
type evaluation struct {
	samples sampleMap
	// hasInputs is false if the rule's selectors have found no sample, or err is set.
	hasInputs bool
	// err is the failure of the expression, with which the cluster would record nothing either.
	err error
}

func (e evaluation) has(hash uint64) bool {
	_, found := e.samples[hash]
	return found
}

func newEvaluator(r *Rule, of *run, stepMs int64) *evaluator {
	isInstant := rangeFunctions.MatchString(r.Query().String()) || dependsOnOrder(r.Query()) || slices.ContainsFunc(r.parents, parent.isLate)
	return &evaluator{rule: r, engine: of.engine, inputs: of.inputs, stepMs: stepMs, isInstant: isInstant, stride: firstStride}
}

// rangeFunctions matches the calls whose value depends on the range of the query.
var rangeFunctions = regexp.MustCompile(`\b(start|end|step|range)\(\)`)

// dependsOnOrder reports whether an expression chooses among series that a range query has in random order. Its choice among
// equal values would then change with every run.
func dependsOnOrder(expr parser.Expr) (depends bool) {
	chooses := func(node parser.Node) bool {
		a, ok := node.(*parser.AggregateExpr)
		return ok && (a.Op == parser.TOPK || a.Op == parser.BOTTOMK || a.Op == parser.LIMITK)
	}
	parser.Inspect(expr, func(node parser.Node, path []parser.Node) error {
		_, shuffles := node.(*parser.BinaryExpr)
		if call, ok := node.(*parser.Call); ok {
			shuffles = !slices.Contains(call.Func.ArgTypes, parser.ValueTypeMatrix)
		}
		depends = depends || ((shuffles || chooses(node)) && slices.ContainsFunc(path, chooses))
		return nil
	})
	return depends
}

// at evaluates the rule at a timestamp. It returns an error only if the run cannot continue.
func (e *evaluator) at(ctx context.Context, t int64) (evaluation, error) {
	s := &e.loaded
	isInRange := s.query != nil && s.firstMs <= t && t <= s.lastMs
	if !isInRange || (t-s.firstMs)%e.stepMs != 0 {
		if isInRange { // the times are irregular
			e.stride = 1
		}
		if err := e.load(ctx, t); err != nil {
			return evaluation{}, err
		}
	}
	vector, err := e.rule.Eval(ctx, 0, time.UnixMilli(t), s.vectorAt, nil, e.rule.group.Spec.Limit)
	found := evaluation{samples: make(sampleMap, len(vector)), err: err}
	for _, sample := range vector {
		found.samples[sample.Metric.Hash()] = sample
	}
	if err == nil {
		read, step := s.query.Stats().Samples, (t-s.firstMs)/e.stepMs
		found.hasInputs = len(e.rule.reads) == 0 || read.TotalSamplesPerStep[step] > 0 || read.SamplesReadPerStep[step] > 0
	}
	return found, nil
}

// load runs a query that begins at a time. It shortens a failing query until the failure belongs to that time.
func (e *evaluator) load(ctx context.Context, t int64) error {
	for {
		n := max(min(e.stride, (e.untilMs-t)/e.stepMs+1), 1)
		if e.isInstant {
			n = 1
		}
		if err := e.query(ctx, t, t+(n-1)*e.stepMs); err != nil {
			return err
		}
		if e.loaded.err != nil && n > 1 {
			e.stride = n / 2
			continue
		}
		if e.loaded.err == nil && n == e.stride && e.loaded.query.Stats().Samples.PeakSamples < maxSamples/4 {
			e.stride *= 2
		}
		return nil
	}
}

func (e *evaluator) query(ctx context.Context, firstMs, lastMs int64) (err error) {
	e.close()
	s := steps{firstMs: firstMs, lastMs: lastMs}
	options, text := promql.NewPrometheusQueryOpts(true, 0, nil), e.rule.Query().String()
	from := e.inputs.forRule(e.rule, lastMs, min(firstMs+firstStride*e.stepMs, e.untilMs))
	if firstMs == lastMs {
		s.query, err = e.engine.NewInstantQuery(ctx, from, options, text, time.UnixMilli(firstMs))
	} else {
		step := time.Duration(e.stepMs) * time.Millisecond
		s.query, err = e.engine.NewRangeQuery(ctx, from, options, text, time.UnixMilli(firstMs), time.UnixMilli(lastMs), step)
	}
	if err != nil {
		return err
	}
	s.matrix, s.err = matrixOf(s.query.Exec(ctx))
	e.loaded = s
	return cmp.Or(ctx.Err(), e.inputs.err)
}

// close frees the last query.
func (e *evaluator) close() {
	if e.loaded.query != nil {
		e.loaded.query.Close()
	}
	e.loaded = steps{}
}

func matrixOf(result *promql.Result) (matrix promql.Matrix, _ error) {
	if result.Err != nil {
		return nil, result.Err
	}
	switch v := result.Value.(type) {
	case promql.Matrix:
		return v, nil
	case promql.Scalar:
		return promql.Matrix{{Floats: []promql.FPoint{{T: v.T, F: v.V}}}}, nil
	case promql.Vector:
		matrix = make(promql.Matrix, len(v))
		for i, s := range v {
			appendSample(&matrix[i], s)
		}
		return matrix, nil
	default:
		return nil, fmt.Errorf("the expression returns a %s, but a rule needs an instant vector or a scalar", v.Type())
	}
}

func appendSample(series *promql.Series, s promql.Sample) {
	series.Metric = s.Metric
	if s.H != nil {
		series.Histograms = append(series.Histograms, promql.HPoint{T: s.T, H: s.H})
	} else {
		series.Floats = append(series.Floats, promql.FPoint{T: s.T, F: s.F})
	}
}

// vectorAt implements rules.QueryFunc.
func (s *steps) vectorAt(_ context.Context, _ string, at time.Time) (vector promql.Vector, _ error) {
	t := at.UnixMilli()
	for i := range s.matrix {
		series := &s.matrix[i]
		if j, found := slices.BinarySearchFunc(series.Floats, t, func(p promql.FPoint, t int64) int { return cmp.Compare(p.T, t) }); found {
			vector = append(vector, promql.Sample{Metric: series.Metric, T: t, F: series.Floats[j].F})
		} else if j, found := slices.BinarySearchFunc(series.Histograms, t, func(p promql.HPoint, t int64) int { return cmp.Compare(p.T, t) }); found {
			vector = append(vector, promql.Sample{Metric: series.Metric, T: t, H: series.Histograms[j].H.Copy()}) // a later query may reuse the original
		}
	}
	return vector, s.err
}
