package ruler

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/rules"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

const comparedRules = `
groups:
- name: chain
  interval: 20s
  labels: {team: x}
  rules:
  - {record: early, expr: sum(doubled)}
  - {record: doubled, expr: input * 2}
  - {record: total, expr: sum(doubled)}
  - {record: counter, expr: (sum(counter) or vector(0)) + 1}
  - {record: removed, expr: input > 2}
  - {record: scalar, expr: time()}
  - {alert: Instant, expr: doubled > 12}
  - {alert: Held, expr: input > 3, for: 1m, labels: {severity: low}}
  - {alert: Held, expr: input > 6, for: 30s, labels: {severity: high}}
  - {alert: Kept, expr: input > 5, for: 20s, keep_firing_for: 90s, annotations: {value: '{{ $value }}'}}
  - alert: Templated
    expr: input < 4
    for: 40s
    labels: {host: 'h{{ $labels.i }}', empty: '{{ $labels.none }}'}
    annotations:
      total: '{{ query "total" | first | value }} in {{ $externalLabels.region }} at {{ $externalURL }}'
      all: '{{ range query "input" | sortByLabel "i" }}{{ .Labels.i }}={{ .Value }} {{ end }}'
  - {record: alerts, expr: 'count by (alertstate) (ALERTS{team="x"})'}
- name: failing
  interval: 30s
  query_offset: 0s
  limit: 2
  rules:
  - {record: limited, expr: input > 4}
  - {alert: Limited, expr: input > 4, for: 30s}
  - {alert: Clashing, expr: input > 6, for: 30s, labels: {i: same}}
- name: histograms
  interval: 15s
  query_offset: 7s
  rules:
  - {record: rate, expr: 'rate(latency[1m]) and on (i) input > 2'}
  - {record: median, expr: 'histogram_quantile(0.5, rate)'}
- {name: before, rules: [{record: renamed, expr: input}]}
- {name: deleted, rules: [{record: ended, expr: input}, {alert: Ended, expr: latency}]}
`

// versionTime is how long each version of the compared rules is in effect.
const versionTime = 9 * time.Minute

// comparedAlerts lacks Clashing, because Prometheus does not resend the alerts of a failing rule.
var comparedAlerts = []string{"Instant", "Held", "Kept", "Templated", "Limited", "Ended"}

func ruleVersions() []string {
	changed := strings.NewReplacer("record: removed", "record: added", "input > 3", "input > 2", "severity: high", "severity: page", "15s", "25s").Replace(comparedRules)
	shortened := strings.NewReplacer("name: before", "name: after", "- {name: deleted", "#").Replace(changed)
	return []string{comparedRules, changed, shortened}
}

func randomInput(random *rand.Rand) (all promql.Vector) {
	for i := range 4 {
		input, latency := labels.FromStrings("__name__", "input", "i", fmt.Sprint(i)), labels.FromStrings("__name__", "latency", "i", fmt.Sprint(i))
		level, fast, slow := random.IntN(10), 0.0, 0.0
		for elapsed := -time.Minute; elapsed < 4*versionTime; elapsed += 10 * time.Second {
			at := testkit.Epoch.Add(elapsed).UnixMilli()
			if random.IntN(6) == 0 {
				level = random.IntN(10)
			}
			sample := promql.Sample{Metric: input, T: at, F: float64(level)}
			if level == 0 {
				sample = staleMarker(input, at)
			}
			fast += float64(level)
			slow++
			all = append(all, sample, promql.Sample{Metric: latency, T: at, H: &histogram.FloatHistogram{
				Count: fast + slow, Sum: fast + 2*slow, PositiveSpans: []histogram.Span{{Length: 2}}, PositiveBuckets: []float64{fast, slow},
			}})
		}
	}
	return all
}

// A reference is Prometheus' rule manager with its own TSDB.
type reference struct {
	*store
	manager *rules.Manager
	text    string
}

const testURL = "http://metrics.example"

// newReference gives the bed and a new reference the same samples and options.
func newReference(b *bed, random *rand.Rand) *reference {
	r := &reference{store: newStore(b.t)}
	input := randomInput(random)
	r.add(input...)
	b.add(input...)
	b.apply(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Rules: &clusterpb.RuleOptions{
		ExternalUrl: new(testURL), ExternalLabels: &clusterpb.ExternalLabels{Labels: []*clusterpb.ExternalLabel{{Name: "region", Value: "eu"}}},
	}}})
	r.manager = rules.NewManager(&rules.ManagerOptions{
		ExternalURL: &url.URL{}, QueryFunc: r.query, NotifyFunc: r.notify, AppendableV2: r.db, Queryable: r.db, GroupLoader: r,
		ResendDelay: time.Minute, DefaultRuleQueryOffset: func() time.Duration { return 30 * time.Second },
	})
	r.putFile("groups: []") // the first groups would write no ALERTS until their state is restored
	go r.manager.Run()
	b.t.Cleanup(r.manager.Stop)
	return r
}

func (r *reference) Load(_ string, lax bool, scheme model.ValidationScheme) (*rulefmt.RuleGroups, []error) {
	return rulefmt.Parse([]byte(r.text), lax, scheme, testParser, slog.New(slog.DiscardHandler))
}

func (*reference) Parse(query string) (parser.Expr, error) { return testParser.ParseExpr(query) }

func (r *reference) putFile(text string) {
	r.text = text
	evaluate := func(ctx context.Context, g *rules.Group, at time.Time) { g.Eval(ctx, at.Truncate(time.Millisecond)) }
	require.NoError(r.t, r.manager.Update(time.Minute, []string{"a/file"}, labels.FromStrings("region", "eu"), testURL, evaluate))
}

// requireSameLines compares lines in any order, and reports the first differences.
func requireSameLines(t *testing.T, want, got []string) {
	t.Helper()
	require.NotEmpty(t, want)
	surplus := map[string]int{}
	for _, line := range got {
		surplus[line]++
	}
	for _, line := range want {
		surplus[line]--
	}
	var differences []string
	for line, count := range surplus {
		if count != 0 {
			differences = append(differences, fmt.Sprintf("%s (%+d)", line, count))
		}
	}
	slices.Sort(differences)
	require.Zero(t, len(differences), strings.Join(differences[:min(len(differences), 10)], "\n"))
}

func (s *store) resultLines() (lines []string) {
	for _, one := range s.samples(`{__name__=~".+", __name__!~"input|latency|` + CheckpointMetric + `"}`) {
		lines = append(lines, fmt.Sprintln(time.UnixMilli(one.T).UTC().Format(time.StampMilli), one.Metric, valueText(one)))
	}
	return lines
}

func (s *store) notificationLines(name string) (lines []string) {
	for _, n := range s.notifications(name) {
		lines = append(lines, fmt.Sprintf("%d %s %+v", n.at.UnixMilli(), n.expr, n.Alert))
	}
	return lines
}

func forSeeds(t *testing.T, seeds int, test func(*testing.T, *bed, *rand.Rand)) {
	for seed := range uint64(seeds) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			withBed(t, func(t *testing.T, b *bed) { test(t, b, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func TestResultsEqualThoseOfPrometheus(t *testing.T) {
	testkit.Long(t)
	forSeeds(t, testkit.Cases(1, 2), func(t *testing.T, b *bed, random *rand.Rand) {
		want := newReference(b, random)
		last := strings.NewReplacer("for: 1m", "for: 3m", "interval: 20s", "interval: 45s").Replace(comparedRules)
		for i, text := range append(ruleVersions(), last) {
			text += "- {name: other, rules: [{record: across, expr: total}]}"
			want.putFile(text)
			b.putFile("a", text)
			runUntil(time.Duration(i+1) * versionTime)
		}
		requireSameLines(t, want.resultLines(), b.resultLines())
		for _, name := range comparedAlerts {
			requireSameLines(t, want.notificationLines(name), b.notificationLines(name))
		}
		for _, name := range []string{"ALERTS", "rate", "limited", "removed", "ended"} {
			require.Contains(t, b.values(name), "stale", name)
		}
	})
}

func TestResultsEqualThoseOfPrometheusAcrossTakeovers(t *testing.T) {
	testkit.Long(t)
	forSeeds(t, testkit.Cases(1, 2), func(t *testing.T, b *bed, random *rand.Rand) {
		want := newReference(b, random)
		for i, text := range ruleVersions() {
			want.putFile(text)
			b.putFile("a", text)
			time.Sleep(121 * time.Second) // only the owner that saw a change ends the series of removed rules
			end := time.Duration(i+1) * versionTime
			for time.Since(testkit.Epoch) < end-2*time.Minute {
				<-b.killAtRandom(random)
				time.Sleep(time.Duration(random.IntN(30_000)) * time.Millisecond)
				if random.IntN(3) == 0 { // the next owner dies while it takes over
					b.killAtRandom(random)
					b.startNext()
				}
				b.intercept(nil)
				b.failOver()
			}
			runUntil(end)
		}
		require.Greater(t, b.starts, 20)
		requireSameLines(t, want.resultLines(), b.resultLines())
		for _, name := range comparedAlerts {
			requireSameEpisodes(t, want.notifications(name), b.notifications(name))
		}
	})
}

// killAtRandom kills the owner during one of its next calls. Of a write, it stores nothing, a part or all.
func (b *bed) killAtRandom(random *rand.Rand) <-chan struct{} {
	kind := []string{"write", "write", "write", "query", "barrier"}[random.IntN(5)]
	fatal, halves := 1+random.Int64N(12), random.IntN(3)
	var calls atomic.Int64
	killed := make(chan struct{})
	b.intercept(func(c call) error {
		if c.kind == kind && calls.Add(1) == fatal {
			b.add(c.samples[:len(c.samples)*halves/2]...)
			b.kill()
			close(killed)
		}
		return c.ctx.Err()
	})
	return killed
}

// requireSameEpisodes requires that alerts start and end at the expected times, and never expire in between. An alert
// may be missing only in its first two minutes, since it may have fired while its group had no owner.
func requireSameEpisodes(t *testing.T, want, got []notification) {
	t.Helper()
	episode := func(n notification) string { return fmt.Sprint(n.Labels, n.ActiveAt, n.FiredAt) }
	expected := map[string]bool{}
	for _, n := range want {
		expected[episode(n)+n.ResolvedAt.String()] = true
	}
	byEpisode := map[string][]notification{}
	for _, n := range got {
		require.True(t, expected[episode(n)+n.ResolvedAt.String()], "unexpected: %+v", n.Alert)
		byEpisode[episode(n)] = append(byEpisode[episode(n)], n)
	}
	for _, n := range want {
		covers := func(own notification) bool { return own.at.Before(n.at.Add(time.Minute)) && own.ValidUntil.After(n.at) }
		if n.ResolvedAt.IsZero() && n.at.Sub(n.FiredAt) > 2*time.Minute {
			require.True(t, slices.ContainsFunc(byEpisode[episode(n)], covers), "not firing: %+v", n.Alert)
		}
	}
}
