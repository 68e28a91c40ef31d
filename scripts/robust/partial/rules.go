package partial

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
)

const (
	groups       = 15
	ruleInterval = 5 * time.Second
	queryOffset  = 30 * time.Second // the default
	// maxRuleLag is the age of the last evaluation at the end of a fault, if a group had caught up at servingBound.
	maxRuleLag     = faultTime - servingBound + ruleInterval
	recordedMetric = "recorded:total"
)

// startRules applies the rules, and waits until every group has a result.
func (r *run) startRules(ctx context.Context) error {
	var b strings.Builder
	b.WriteString("groups:\n")
	for g := range groups {
		fmt.Fprintf(&b, "- name: g%d\n  interval: %v\n  labels: {group: g%d}\n  rules:\n", g, ruleInterval, g)
		fmt.Fprintf(&b, "  - {record: %q, expr: 'sum(%s{pod=~\".+00\"})'}\n", recordedMetric, load.Name(g))
	}
	if err := r.ApplyRules(ctx, r.Fleet.Nodes[0], tenant, b.String()); err != nil {
		return err
	}
	return r.awaitRules(ctx)
}

func (r *run) awaitRules(ctx context.Context) error {
	return fleet.AwaitWithin(ctx, healTimeout, time.Second, func(ctx context.Context) error {
		_, err := r.ruleLag(ctx, r.Fleet.Nodes[0])
		return err
	})
}

// ruleResults returns the sorted timestamps of each group's stored results.
func (r *run) ruleResults(ctx context.Context, n *fleet.Node) (map[string][]int64, error) {
	expr := fmt.Sprintf("%s[%.0fs]", recordedMetric, (time.Since(r.started) + 2*queryOffset).Seconds())
	body, err := get(ctx, n.Write, "/api/v1/query", url.Values{"query": {expr}})
	if err != nil {
		return nil, fmt.Errorf("query the rules' results on %s: %w", n.Name, err)
	}
	results, err := fleet.Results(body)
	if err == nil && len(results) != groups {
		return nil, fmt.Errorf("%d of %d rule groups have results", len(results), groups)
	}
	times := map[string][]int64{}
	for _, result := range results {
		times[result.Metric["group"]] = slices.Sorted(maps.Keys(result.Values))
	}
	return times, err
}

// ruleLag returns the age of the slowest group's last stored evaluation, and an error if it exceeds maxRuleLag.
func (r *run) ruleLag(ctx context.Context, n *fleet.Node) (lag time.Duration, err error) {
	due := time.Now().Add(-queryOffset)
	results, err := r.ruleResults(ctx, n)
	var late []string
	for group, times := range results {
		age := due.Sub(time.UnixMilli(slices.Max(times)))
		lag = max(lag, age)
		if age > maxRuleLag {
			late = append(late, group)
		}
	}
	if len(late) > 0 {
		return lag, fmt.Errorf("the rule groups %v lag by up to %s, more than %v", late, seconds(lag), maxRuleLag)
	}
	return lag, err
}

func (t *trial) checkRulesContinue(ctx context.Context) error {
	lag, err := t.ruleLag(ctx, t.witness)
	if err == nil {
		t.note("rules lag %s", seconds(lag))
	}
	return err
}

func (r *run) checkRuleHistory(ctx context.Context) error {
	if err := r.awaitRules(ctx); err != nil {
		return err
	}
	results, err := r.ruleResults(ctx, r.Fleet.Nodes[0])
	for group, times := range results {
		for i, next := range times[1:] {
			last := time.UnixMilli(times[i])
			if gap := time.UnixMilli(next).Sub(last); gap > ruleInterval {
				return fmt.Errorf("group %s has no result for %v after %s", group, gap, last.Format(time.TimeOnly))
			}
		}
	}
	return err
}

// writeLargeRules writes 3 MB of rules with random annotations, and returns the files' paths.
func (r *run) writeLargeRules() (files []string, err error) {
	const fileCount, fileBytes = 4, 750_000
	for i := range fileCount {
		b := bytes.NewBufferString("groups:\n- name: large\n  interval: 1h\n  rules:\n")
		for rule := 0; b.Len() < fileBytes; rule++ {
			fmt.Fprintf(b, "  - {alert: Alert%d, expr: up == 0, annotations: {description: '", rule)
			for range 70 {
				b.WriteString(rand.Text())
			}
			b.WriteString("'}}\n")
		}
		file := filepath.Join(r.Dir, fmt.Sprintf("large%d.yml", i))
		if err := os.WriteFile(file, b.Bytes(), 0o600); err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return files, nil
}
