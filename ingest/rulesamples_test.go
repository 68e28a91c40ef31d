package ingest

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	promvalue "github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func ruleResult(name string, pairs ...string) promql.Sample {
	return promql.Sample{Metric: labels.FromStrings(append(pairs, "__name__", name)...), T: now(), F: 1}
}

// writeResults requires that no sample needs a retry, and returns the refused samples.
func (n *node) writeResults(exempt bool, samples ...promql.Sample) map[int]error {
	n.t.Helper()
	refused, err := n.ing.WriteSamples(n.t.Context(), tenantID, 1, samples, exempt)
	require.NoError(n.t, err)
	return refused
}

func TestRuleResultsBypassTheControlsForSenders(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, func(tn *view.Tenant) {
			tn.Relabel = []*relabel.Config{dropping(".*")}
			tn.HA = sendergroup.Resolve(&clusterpb.HAOptions{}, nil)
			tn.Limits.SamplesPerSecond, tn.Limits.BurstSamples = 1, 1
			tn.Limits.SeriesPerRequest, tn.Limits.SamplesPerRequest = 1, 1
		})
		a, b := ruleResult("r", "cluster", "eu", "__replica__", "a"), ruleResult("r", "cluster", "eu", "__replica__", "b")
		for range 3 {
			require.Empty(t, n.writeResults(false, a, b))
		}
		n.has(tenantID, a.Metric.String(), b.Metric.String())
	})
}

func TestRuleResultsAreRefusedByIndex(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, func(tn *view.Tenant) { tn.Limits.LabelValueLength = 10 })
		require.Empty(t, n.writeResults(false, ruleResult("conflict")))
		all := promql.Vector{
			ruleResult("much_too_long"), ruleResult("first"), ruleResult("old"), ruleResult("invalid"), ruleResult("histogram"), ruleResult("conflict"), ruleResult("last"),
		}
		all[2].T -= (2 * time.Hour).Milliseconds()
		all[3].H = &histogram.FloatHistogram{PositiveBuckets: []float64{1}}
		all[4].H = &histogram.FloatHistogram{}
		all[5].F = 2
		refused := n.writeResults(false, all...)
		require.Equal(t, []int{0, 2, 3, 5}, slices.Sorted(maps.Keys(refused)))
		require.ErrorContains(t, refused[0], "label_value_length")
		require.Equal(t, 3, n.storage.count(tenantID))
		require.Len(t, n.writeResults(false, all[0]), 1, "no sample is valid")
	})
}

// fullStorage is at its series limit, and accepts only the series that were admitted.
type fullStorage struct {
	*promStorage
	admitted sync.Map
}

func (s *fullStorage) Admit(_ context.Context, _ string, _ uint64, series [][]byte) error {
	for _, ls := range series {
		s.admitted.Store(string(ls), true)
	}
	return nil
}

func (s *fullStorage) outcome(ls labels.Labels) peerpb.Outcome {
	if _, found := s.admitted.Load(string(ls.Bytes(nil))); found {
		return peerpb.Outcome_STORED
	}
	return peerpb.Outcome_SERIES_LIMIT
}

func TestRuleResultsExceedLimitsOnlyIfExempt(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, func(tn *view.Tenant) { tn.Limits.ActiveSeries, tn.Limits.LabelValueLength = 1, 5 })
		full := &fullStorage{promStorage: n.storage}
		n.stored.Storage, n.storage.judge = full, full.outcome
		require.ErrorContains(t, n.writeResults(false, ruleResult("r"))[0], "active_series")
		require.Empty(t, n.writeResults(true, ruleResult("checkpoint")))
		n.has(tenantID, `{__name__="checkpoint"}`)
	})
}

func TestRuleResultsKeepHistogramsAndStaleMarkers(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, nil)
		rate, ended := ruleResult("rate"), ruleResult("ended")
		rate.H = &histogram.FloatHistogram{
			CounterResetHint: histogram.GaugeType, Count: 1.5, Sum: 2, PositiveSpans: []histogram.Span{{Length: 2}}, PositiveBuckets: []float64{1, 0.5},
		}
		ended.F = math.Float64frombits(promvalue.StaleNaN)
		require.Empty(t, n.writeResults(false, rate, ended))
		var stored *histogram.FloatHistogram
		require.NoError(t, n.storage.ReadSeries(t.Context(), tenantID, 1, [][]byte{rate.Metric.Bytes(nil)}, rate.T, rate.T, func(_ int, it chunkenc.Iterator) {
			require.Equal(t, chunkenc.ValFloatHistogram, it.Next())
			_, stored = it.AtFloatHistogram(nil)
		}))
		require.True(t, rate.H.Equals(stored), "%s", stored)
		require.True(t, promvalue.IsStaleNaN(n.storage.content(tenantID)[ended.Metric.String()][ended.T]))
	})
}

func TestRuleResultsAreSplitAndNeedAQuorum(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newBed(t, 3, nil)
		b.show(10, writetest.Table(t, 64, 3, 3, 2, 5))
		b.nodes[2].Kill()
		n := b.nodes[0]
		var all promql.Vector
		for i := range 2000 {
			all = append(all, ruleResult("r", "i", fmt.Sprint(i), "text", strings.Repeat("x", 1000)))
		}
		require.Empty(t, n.writeResults(false, all[1900]))
		all[900].T, all[1900].F = 1, 2
		require.Equal(t, []int{900, 1900}, slices.Sorted(maps.Keys(n.writeResults(false, all...))))
		synctest.Wait()
		require.Equal(t, 1999, b.nodes[1].storage.count(tenantID))
		require.Greater(t, n.storage.shares, 4)
		b.nodes[1].Kill()
		_, err := n.ing.WriteSamples(t.Context(), tenantID, 1, all[:1], false)
		require.Error(t, err)
	})
}

func TestRuleResultsNeedTheirActiveTenant(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n := single(t, nil, func(tn *view.Tenant) { tn.Suspended = true })
		for incarnation, want := range map[uint64]string{1: "suspended", 2: "does not exist"} {
			_, err := n.ing.WriteSamples(t.Context(), tenantID, incarnation, promql.Vector{ruleResult("r")}, true)
			require.ErrorContains(t, err, want)
		}
		n.has(tenantID)
	})
}

func TestRuleResultsWaitUntilQueriesCoverTheirAge(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		o := newOutage(t, nil)
		late := ruleResult("r")
		late.T -= (5 * time.Hour).Milliseconds()
		o.led.Store(false)
		_, err := o.ing.WriteSamples(t.Context(), tenantID, 1, promql.Vector{late}, false)
		require.ErrorContains(t, err, "no leader")
		o.has(tenantID)
		o.led.Store(true)
		require.Empty(t, o.writeResults(false, late))
	})
}
