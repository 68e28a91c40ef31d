package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/scripts/bench/aged"
)

const (
	allSLOParts   = "slo"
	sloRulePart   = "slo-rule"
	sloMemoryPart = "slo-memory"

	// smallBudgetMiB is the default memory budget of a machine with 1 GiB.
	smallBudgetMiB = 1024 * 80 / 100
	// minGraphHitPercent is the share of a refresh's steps that must come from the cache. Only its newest steps change.
	minGraphHitPercent = 90
)

func sloParts() []string { return append(partNames(aged.SLOParts()), sloRulePart) }

func (r *agedRun) measureSLOs(ctx context.Context) error {
	r.dataset = aged.Month(time.Now())
	r.report.HasReference = r.baseline != ""
	return r.runSystems(ctx, func(ctx context.Context) error {
		err := r.measureQueries(ctx, aged.SLOParts())
		if err != nil || !slices.Contains(r.parts, sloRulePart) {
			return err
		}
		// The rule comes last, because it keeps running.
		return r.measureRuleGroup(ctx, sloRulePart, aged.OneRule(), func(context.Context, int) error { return nil })
	})
}

// measureManySLOs runs more rules and graphs on a small node than its cache can hold.
func (r *agedRun) measureManySLOs(ctx context.Context) error {
	r.dataset = aged.ManySLOs(time.Now())
	r.nodes = 1
	r.flags = []string{fmt.Sprintf("--memory-budget=%dMiB", smallBudgetMiB)}
	r.prometheus, r.victoriaMetrics, r.victoriaSingle = "", "", ""
	r.report.HasReference = r.baseline != ""
	return r.runSystems(ctx, r.measureRulesBesideGraphs)
}

func (r *agedRun) measureRulesBesideGraphs(ctx context.Context) error {
	hitPercents := make([][]float64, len(r.systems)) // by system and load
	peaksMiB, err := r.peaksDuring(func() error {
		return r.measureRuleGroup(ctx, sloMemoryPart, aged.ManyRules(), func(ctx context.Context, system int) error {
			percent, err := r.loadManyGraphs(ctx, system)
			hitPercents[system] = append(hitPercents[system], percent)
			return err
		})
	})
	if err != nil {
		return err
	}
	var leastHits, cacheMiB, evictions []float64
	for i, c := range r.clusters() {
		bytes, errBytes := metricOfEach(ctx, c.Fleet, "muster_query_cache_bytes")
		evicted, errEvicted := metricOfEach(ctx, c.Fleet, "muster_query_cache_evictions_total")
		if err := errors.Join(errBytes, errEvicted); err != nil {
			return err
		}
		leastHits = append(leastHits, slices.Min(hitPercents[i][1:])) // the first load has no hits
		cacheMiB = append(cacheMiB, sumOf(bytes)/(1<<20))
		evictions = append(evictions, sumOf(evicted))
	}
	r.report.AddFigure(fmt.Sprintf("peak anonymous MiB, of a budget of %d", smallBudgetMiB), "%.0f", peaksMiB)
	r.report.AddFigure("cache, MiB", "%.1f", cacheMiB)
	r.report.AddFigure("evictions from the cache", "%.0f", evictions)
	r.report.AddFigure("cached steps in the graphs' worst refresh, %", "%.1f", leastHits)
	if peaksMiB[0] > smallBudgetMiB {
		err = fmt.Errorf("the node used %.0f MiB, but its budget is %d MiB", peaksMiB[0], smallBudgetMiB)
	}
	if leastHits[0] < minGraphHitPercent {
		err = errors.Join(err, fmt.Errorf("%.0f %% of the graphs' steps were cached in their loads, want at least %d %% after the first", hitPercents[0], minGraphHitPercent))
	}
	return err
}

// peaksDuring returns the peak of each system's anonymous memory during some work, in MiB.
func (r *agedRun) peaksDuring(work func() error) ([]float64, error) {
	peaks := make([]float64, len(r.systems))
	done := make(chan struct{})
	var meters errgroup.Group
	for i, s := range r.systems {
		meters.Go(func() error {
			peak, err := peakDuring(s.anonymousMemory, func() error {
				<-done
				return nil
			})
			peaks[i] = float64(peak) / (1 << 20)
			return err
		})
	}
	err := work()
	close(done)
	return peaks, errors.Join(err, meters.Wait())
}

// loadManyGraphs returns the percentage of the graphs' steps that came from the cache. Rules count in the same
// metric, so it must run between their evaluations.
func (r *agedRun) loadManyGraphs(ctx context.Context, system int) (float64, error) {
	c := r.clusters()[system]
	hitsBefore, missesBefore, err := c.cacheSteps(ctx)
	if err != nil {
		return 0, err
	}
	if _, err := r.systems[system].getAll(ctx, aged.ManyGraphs(r.sender.Present())); err != nil {
		return 0, err
	}
	hits, misses, err := c.cacheSteps(ctx)
	hits -= hitsBefore
	misses -= missesBefore
	return 100 * hits / max(1, hits+misses), err
}

func (c *agedCluster) cacheSteps(ctx context.Context) (hits, misses float64, _ error) {
	hitsOfEach, errHits := metricOfEach(ctx, c.Fleet, `muster_query_cache_steps_total{result="hit"}`)
	missesOfEach, errMisses := metricOfEach(ctx, c.Fleet, `muster_query_cache_steps_total{result="miss"}`)
	return sumOf(hitsOfEach), sumOf(missesOfEach), errors.Join(errHits, errMisses)
}
