package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/bench/aged"
)

// rulesPollInterval is the time between two requests for a group's status. They are rare, because they cost CPU time.
const rulesPollInterval = 2 * time.Second

// measureRuleGroup applies a group to all systems that have rules, measures its evaluations, and checks its results.
// It calls afterEach when a system has finished an evaluation, concurrently for different systems.
func (r *agedRun) measureRuleGroup(ctx context.Context, part string, g aged.RuleGroup, afterEach func(ctx context.Context, system int) error) error {
	progress("measuring %s", part)
	if err := r.applyRules(ctx, g.File()); err != nil {
		return err
	}
	costs := make([][]float64, aged.WarmUps+g.Rounds) // by round and system
	for round := range costs {
		costs[round] = make([]float64, r.alike)
	}
	work, workCtx := errgroup.WithContext(ctx)
	for i, s := range r.systems[:r.alike] {
		work.Go(func() (err error) {
			for round := range costs {
				if costs[round][i], err = s.nextEvaluation(workCtx, r.background[i]); err != nil {
					return fmt.Errorf("%s: measure an evaluation: %w", s.name, err)
				}
				if err := afterEach(workCtx, i); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := work.Wait(); err != nil {
		return err
	}
	progress("milliseconds of each evaluation: %.0f", costs)
	for _, round := range costs[aged.WarmUps:] {
		r.report.AddBurst(g.Row, round)
	}
	if err := r.profile(ctx, r.cluster.Fleet, part, 2*g.Interval, func() error { return fleet.Rest(ctx, time.Second) }); err != nil {
		return err
	}
	return r.checkRecorded(ctx, g)
}

func (r *agedRun) applyRules(ctx context.Context, text string) error {
	body := map[string]any{"files": []map[string]string{{"namespace": "bench", "text": text}}}
	for _, c := range r.clusters() {
		if err := c.Nodes[0].AdminPut(ctx, "/api/v1/tenants/"+tenant+"/rules", body); err != nil {
			return fmt.Errorf("apply the rules: %w", err)
		}
	}
	if r.prometheusPeer == nil {
		return nil
	}
	if err := os.WriteFile(filepath.Join(r.datasetDir(), prometheusRuleFile), []byte(text), 0o600); err != nil {
		return err
	}
	return r.prometheusPeer.processes[0].Process.Signal(syscall.SIGHUP)
}

// cpuReading is the CPU time that a server had used at some time.
type cpuReading struct {
	at     time.Time
	millis float64
}

// nextEvaluation waits for an evaluation of the server's only group that starts after the call. It returns the
// evaluation's CPU time in milliseconds, less the background rate. The start is known only afterwards, so it reads
// the CPU clocks all the time.
func (s *server) nextEvaluation(ctx context.Context, backgroundMillicores float64) (float64, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	var readings []cpuReading
	var start, end time.Time // of the evaluation, once it is known
	for polled := time.Now(); ; {
		millis, err := s.cpuMillis()
		if err != nil {
			return 0, err
		}
		now := time.Now()
		readings = append(readings, cpuReading{now, millis})
		if start.After(readings[0].at) && !now.Before(end) {
			break
		}
		if now.Sub(polled) > rulesPollInterval {
			if start, end, err = s.lastEvaluation(ctx); err != nil {
				return 0, err
			}
			polled = now
		}
		if err := fleet.Rest(ctx, burstTail); err != nil {
			return 0, err
		}
	}
	first := readings[slices.IndexFunc(readings, func(r cpuReading) bool { return !r.at.Before(start) })-1]
	last := readings[slices.IndexFunc(readings, func(r cpuReading) bool { return !r.at.Before(end) })]
	return last.millis - first.millis - backgroundMillicores*last.at.Sub(first.at).Seconds(), nil
}

// lastEvaluation returns the period of the last finished evaluation, including burstTail, or zero times.
func (s *server) lastEvaluation(ctx context.Context) (start, end time.Time, _ error) {
	var body bytes.Buffer
	if _, err := s.get(ctx, "/api/v1/rules", &body); err != nil {
		return start, end, err
	}
	var response struct {
		Data struct {
			Groups []struct {
				LastEvaluation time.Time
				EvaluationTime float64
				Rules          []struct{ Name, LastError string }
			}
		}
	}
	if err := json.Unmarshal(body.Bytes(), &response); err != nil || len(response.Data.Groups) == 0 {
		return start, end, err
	}
	g := response.Data.Groups[0]
	for _, rule := range g.Rules {
		if rule.LastError != "" {
			return start, end, fmt.Errorf("rule %s: %s", rule.Name, rule.LastError)
		}
	}
	return g.LastEvaluation, g.LastEvaluation.Add(time.Duration(g.EvaluationTime*float64(time.Second)) + burstTail), nil
}

// checkRecorded checks that no evaluation of muster has failed, and compares the last result of each rule with the
// other systems' response to its query.
func (r *agedRun) checkRecorded(ctx context.Context, g aged.RuleGroup) error {
	failures, err := metricOfEach(ctx, r.cluster.Fleet, "muster_rule_evaluation_failures_total")
	if err != nil {
		return err
	}
	if sumOf(failures) > 0 {
		return fmt.Errorf("%.0f evaluations of rules have failed", sumOf(failures))
	}
	// Results of the last interval may be only partly written.
	until := time.Now().Add(-ruleQueryOffset - g.Interval).UnixMilli()
	for i, expr := range g.Exprs {
		recorded, err := r.systems[0].results(ctx, aged.InstantPath(g.Record(i)+"[5m]", until))
		if err != nil {
			return err
		}
		if len(recorded) == 0 {
			return fmt.Errorf("rule %s has recorded nothing", g.Record(i))
		}
		at := slices.Max(slices.Collect(maps.Keys(recorded[0].Values)))
		for _, one := range recorded {
			delete(one.Metric, "__name__")
			maps.DeleteFunc(one.Values, func(t int64, _ float64) bool { return t != at })
		}
		path := aged.InstantPath(expr, at)
		for _, other := range r.systems[1:r.alike] {
			want, err := other.results(ctx, path)
			if err != nil {
				return err
			}
			slices.SortFunc(want, func(a, b fleet.Result) int { return strings.Compare(a.Metric["code"], b.Metric["code"]) })
			r.noteComparison(other, path, aged.CompareSeries(recorded, want, r.tolerance))
		}
	}
	return nil
}
