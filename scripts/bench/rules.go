package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

const (
	// maxRuleRatio limits the CPU time of a cluster's rules, relative to Prometheus.
	maxRuleRatio = 5
	// ruleQueryOffset is muster's default query_offset. Prometheus has none.
	ruleQueryOffset = 30 * time.Second
	// ruleWarmUp precedes each measurement.
	ruleWarmUp = 15 * time.Second
)

// ruleBench measures servers that run at the same time and receive the same samples: first without rules, and then
// with them.
type ruleBench struct {
	options
	set      ruleSet
	cluster  *fleet.Fleet
	compared *peer     // Prometheus, or nil
	servers  []*server // the cluster, and then any Prometheus
}

// ruleWindow is the work that was done during one measurement.
type ruleWindow struct {
	cpu         []time.Duration // by server
	end         time.Time
	entries     int64 // of the Raft log
	evaluations int64 // of the cluster's groups
}

// measureRules compares one tenant's rules with Prometheus, and then measures many tenants.
func measureRules(ctx context.Context, o options, nodes int) error {
	one := ruleBench{options: o, set: ruleSet{tenants: 1, groups: 50, interval: 10 * time.Second, window: 90 * time.Second}, compared: &peer{}}
	o.dir = filepath.Join(o.dir, "many")
	many := ruleBench{options: o, set: ruleSet{tenants: 100, groups: 5, interval: time.Minute, window: time.Minute}}
	return errors.Join(one.run(ctx, nodes), many.run(ctx, nodes))
}

func (b *ruleBench) run(ctx context.Context, nodes int) (err error) {
	fmt.Printf("\n%d rules: %d × %d groups, every %v, for %v\n", b.set.rules(), b.set.tenants, b.set.groups, b.set.interval, b.set.window)
	if b.cluster, err = startMuster(ctx, b.options, nodes); err != nil {
		return err
	}
	defer b.cluster.Stop()
	b.servers = []*server{musterOf(b.cluster)}
	if b.compared != nil {
		defer b.compared.stop()
		if err := b.compared.startPrometheus(ctx, b.options); err != nil {
			return err
		}
		b.servers = append(b.servers, &b.compared.server)
	}
	var senders sync.WaitGroup
	defer senders.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if err := b.startSenders(ctx, &senders); err != nil {
		return err
	}
	idle, err := b.measure(ctx, ruleWarmUp)
	if err != nil {
		return err
	}
	if err := b.apply(ctx); err != nil {
		return err
	}
	busy, err := b.measure(ctx, ruleWarmUp+b.set.interval)
	if err != nil {
		return err
	}
	if err := b.check(ctx, busy.end); err != nil {
		return err
	}
	rest := func() error { return fleet.Rest(ctx, time.Second) }
	return errors.Join(b.report(idle, busy), b.profile(ctx, b.cluster, fmt.Sprint(b.set.rules(), " rules"), b.set.window, rest))
}

// startSenders writes five minutes of samples to each server, and continues in real time until ctx is done.
func (b *ruleBench) startSenders(ctx context.Context, senders *sync.WaitGroup) error {
	start := time.Now().UnixMilli() - readRounds*step
	at := func(round int) int64 { return start + int64(round)*step }
	for _, s := range b.servers {
		l, err := b.set.newLoad(s.targets, b.labels)
		if err != nil {
			return err
		}
		for round := range readRounds {
			l.Closed(ctx, l.Rounds(round, round+1, at))
		}
		senders.Go(func() {
			defer l.Close()
			for round := readRounds; fleet.Rest(ctx, time.Until(time.UnixMilli(at(round)))) == nil; round++ {
				l.Closed(ctx, l.Rounds(round, round+1, at))
			}
		})
		if refused := l.Answers().Refused().Which((*load.Answer).Final); len(refused) > 0 {
			return fmt.Errorf("%s refused a write: %s", s.name, refused[0].Says)
		}
	}
	return nil
}

// apply gives the rules to all servers.
func (b *ruleBench) apply(ctx context.Context) error {
	text := b.set.file()
	for _, id := range b.set.tenantIDs() {
		body := map[string]any{"files": []map[string]string{{"namespace": "bench", "text": text}}}
		if err := b.cluster.Nodes[0].AdminPut(ctx, "/api/v1/tenants/"+id+"/rules", body); err != nil {
			return fmt.Errorf("apply the rules of tenant %s: %w", id, err)
		}
	}
	if b.compared == nil {
		return nil
	}
	if err := os.WriteFile(filepath.Join(b.dir, prometheusRuleFile), []byte(text), 0o600); err != nil {
		return err
	}
	return b.compared.processes[0].Process.Signal(syscall.SIGHUP)
}

// measure waits for the given time, and then measures one window.
func (b *ruleBench) measure(ctx context.Context, wait time.Duration) (w ruleWindow, _ error) {
	const evaluations = "muster_rule_group_duration_seconds_count"
	if err := fleet.Rest(ctx, wait); err != nil {
		return w, err
	}
	before, errBefore := metricOfEach(ctx, b.cluster, evaluations)
	first, errFirst := b.raftIndex(ctx)
	for _, s := range b.servers {
		w.cpu = append(w.cpu, s.usage().CPU())
	}
	if err := errors.Join(errBefore, errFirst, fleet.Rest(ctx, b.set.window)); err != nil {
		return w, err
	}
	for i, s := range b.servers {
		w.cpu[i] = s.usage().CPU() - w.cpu[i]
	}
	w.end = time.Now()
	last, errLast := b.raftIndex(ctx)
	after, errAfter := metricOfEach(ctx, b.cluster, evaluations)
	w.entries = last - first
	w.evaluations = int64(sumOf(after) - sumOf(before))
	return w, errors.Join(errLast, errAfter)
}

// raftIndex returns the length of the Raft log from a snapshot's header. Unlike a revision, it includes barriers.
func (b *ruleBench) raftIndex(ctx context.Context) (int64, error) {
	response, err := b.cluster.Nodes[0].Admin(ctx, http.MethodGet, "/api/v1/snapshot?consistency=local", nil, nil)
	if err != nil {
		return 0, err
	}
	archive, err := state.ReadArchive(bytes.NewReader(response.Body))
	if err != nil {
		return 0, fmt.Errorf("read a snapshot (status %d): %w", response.Status, err)
	}
	return int64(archive.Header.Index), nil
}

// check verifies that all servers have evaluated all rules in the window that has just ended.
func (b *ruleBench) check(ctx context.Context, end time.Time) error {
	if err := fleet.Rest(ctx, 2*time.Second); err != nil { // the window's last evaluations may still be running
		return err
	}
	offsets := []time.Duration{ruleQueryOffset, 0}
	for i, s := range b.servers {
		for _, id := range b.set.tenantIDs() {
			on := server{url: s.url, tenant: id}
			if err := errors.Join(b.set.checkResults(ctx, on, end.Add(-offsets[i])), b.set.checkHealth(ctx, on)); err != nil {
				return fmt.Errorf("%s: tenant %s: %w", s.name, id, err)
			}
		}
	}
	failures, err := metricOfEach(ctx, b.cluster, "muster_rule_evaluation_failures_total")
	if err == nil && slices.Max(failures) > 0 {
		err = fmt.Errorf("%.0f evaluations of rules have failed", sumOf(failures))
	}
	return err
}

// report prints the work above idle, and returns an error if it exceeds a limit.
func (b *ruleBench) report(idle, busy ruleWindow) (failed error) {
	var above []time.Duration
	evaluated := time.Duration(b.set.rules()) * (b.set.window / b.set.interval)
	for i, s := range b.servers {
		above = append(above, busy.cpu[i]-idle.cpu[i])
		fmt.Printf("%s: CPU %v without rules, %v with rules; above idle %.3f cores, %v per evaluation of a rule; RSS %d MiB\n",
			s.name, idle.cpu[i], busy.cpu[i], above[i].Seconds()/b.set.window.Seconds(), (above[i] / evaluated).Round(time.Microsecond), s.usage().RSS>>20)
	}
	entries := busy.entries - idle.entries
	fmt.Printf("Raft entries: %d above the %d without rules, for %d evaluations of groups; at most one each\n", entries, idle.entries, busy.evaluations)
	if entries > busy.evaluations {
		failed = fmt.Errorf("%d evaluations of groups took %d Raft entries", busy.evaluations, entries)
	}
	if b.compared == nil {
		return failed
	}
	fmt.Printf("CPU against Prometheus: %s, at most %d\n", ratio(above[0], above[1]), maxRuleRatio)
	if above[0] > maxRuleRatio*above[1] {
		failed = errors.Join(failed, fmt.Errorf("the rules took %s times the CPU of Prometheus, the limit is %d", ratio(above[0], above[1]), maxRuleRatio))
	}
	return failed
}
