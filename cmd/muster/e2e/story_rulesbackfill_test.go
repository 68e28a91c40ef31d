package e2e

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/rules"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cmd/muster/cli/rulebackfill"
)

// chainedRules has chains, a native histogram, two rules of one name, and a rule that fails while both instances run.
const chainedRules = `groups:
  - name: g
    interval: 10m
    labels: {source: rules}
    rules:
      - {record: 'job:requests', expr: 'sum by (job) (requests)'}
      - {record: 'job:requests:max', expr: 'max_over_time(job:requests[3h])'}
      - {record: 'all:requests', expr: 'sum(job:requests:max @ end())'}
      - {record: 'job:latency', expr: 'sum(latency)'}
      - {record: 'job:twice', expr: 'job:requests{job="a"} * 2'}
      - {record: 'job:twice', expr: 'job:requests{job="b"} * 2'}
      - {record: 'job:clash', expr: 'requests', labels: {job: any}}
`

// writeRuleInputs writes 30 hours of inputs to tenant a and to a TSDB. The job b ends and returns.
func (b *bed) writeRuleInputs(db *promtsdb.DB) {
	var samples []sample
	for n := range uint64(450) {
		at := time.Now().Add(-30*time.Hour + time.Duration(n)*4*time.Minute).UnixMilli()
		scrape := []sample{{labels.FromStrings("__name__", "requests", "job", "a"), at, float64(n % 17)}}
		if n%200 < 90 {
			scrape = append(scrape, sample{labels.FromStrings("__name__", "requests", "job", "b"), at, float64(n)})
		}
		to := db.Appender(b.t.Context())
		for _, s := range scrape {
			_, err := to.Append(0, s.labels, s.t, s.v)
			require.NoError(b.t, err)
		}
		if n > 400 && n < 430 {
			series := labels.FromStrings("__name__", "latency")
			b.writeHistogram(series, at, n)
			h := &histogram.Histogram{Schema: 3, Count: n, Sum: 1.5 * float64(n), PositiveSpans: []histogram.Span{{Offset: 2, Length: 1}}, PositiveBuckets: []int64{int64(n)}}
			_, err := to.AppendHistogram(0, series, at, h, nil)
			require.NoError(b.t, err)
		}
		require.NoError(b.t, to.Commit())
		samples = append(samples, scrape...)
	}
	b.write(0, "a", samples...)
}

// managerResults evaluates chainedRules with Prometheus' rule manager at the group's times, and returns the sorted results.
func managerResults(t *testing.T, db *promtsdb.DB, file string, mint, maxt int64) []string {
	engine := promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, EnableAtModifier: true})
	manager := rules.NewManager(&rules.ManagerOptions{
		Context: t.Context(), AppendableV2: db, Queryable: db, QueryFunc: rules.EngineQueryFunc(engine, db), Logger: slog.New(slog.DiscardHandler),
	})
	loaded, errs := manager.LoadGroups(time.Minute, labels.EmptyLabels(), "", nil, false, file)
	require.Empty(t, errs)
	groups, err := rulefile.Decode(chainedRules)
	require.NoError(t, err)
	d := ruler.Definition{Key: ruler.Key{Tenant: "a", Namespace: "chained", Group: "g"}, Spec: &groups[0]}
	for _, g := range loaded {
		for at := d.SampleTimeFrom(mint); at <= maxt; at += d.Interval().Milliseconds() {
			g.Eval(t.Context(), time.UnixMilli(at))
		}
	}
	q, err := db.Querier(mint, math.MaxInt64)
	require.NoError(t, err)
	defer q.Close()
	return slices.Sorted(slices.Values(sampleTexts(t, q.Select(t.Context(), true, nil, labels.MustNewMatcher(labels.MatchEqual, "source", "rules")))))
}

type backfillOutput struct {
	Import  uint64
	Samples uint64 `json:"imported_samples"`
	Rules   []rulebackfill.Outcome
}

func (b *bed) backfill(args ...string) (out backfillOutput) {
	b.t.Helper()
	require.NoError(b.t, json.Unmarshal([]byte(b.cli(0, append([]string{"rules", "backfill", "-t", "a", "-o", "json"}, args...)...)), &out))
	return out
}

func TestBackfilledResultsEqualThoseOfPrometheusRuleManager(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		options := promtsdb.DefaultOptions()
		options.MinBlockDuration, options.MaxBlockDuration, options.WALSegmentSize = 100*oneDay.Milliseconds(), 100*oneDay.Milliseconds(), -1
		db, err := promtsdb.Open(t.TempDir(), nil, nil, options, nil)
		require.NoError(t, err)
		defer db.Close()
		b.cli(0, "tenant", "set", "a", "--out-of-order-window", "2d")
		b.writeRuleInputs(db)
		file := b.save("chained.yml", chainedRules)
		b.cli(0, "rules", "apply", "-t", "a", file)
		mint, maxt := time.Now().Add(-29*time.Hour).UnixMilli(), time.Now().Add(-time.Hour).UnixMilli()
		between := func(from, to int64) []string { return []string{"--start", fmt.Sprint(from), "--end", fmt.Sprint(to)} }
		exported := func() []string {
			dir := t.TempDir()
			b.cli(0, append([]string{"tenant", "export", "a", dir, "--match", `{source="rules"}`}, between(mint, maxt)...)...)
			return samplesInBlocks(t, dir)
		}
		want := managerResults(t, db, file, mint, maxt)
		require.Contains(t, strings.Join(want, "\n"), "stale")

		require.EqualValues(t, len(want), b.backfill(append(between(mint, maxt), "--dry-run")...).Samples)
		require.Empty(t, exported())
		b.backfill(between(mint, mint+7*time.Hour.Milliseconds())...)
		half := exported()
		rest := b.backfill(between(mint, maxt)...)
		require.Equal(t, want, exported())
		require.Positive(t, rest.Rules[len(rest.Rules)-1].Failed)
		require.Zero(t, b.backfill(between(mint, maxt)...).Samples)
		b.cli(0, "bucket", "undo-import", "-t", "a", fmt.Sprint(rest.Import))
		require.Equal(t, half, exported())

		time.Sleep(25 * time.Minute) // the cluster records the group too
		b.write(0, "a", sample{labels.FromStrings("__name__", "requests", "job", "a"), time.Now().UnixMilli(), 1})
		b.backfill("--start", fmt.Sprint(mint))
		for _, interval := range b.query(0, "-t", "a", `max_over_time((timestamp(job:requests:max{job="a"}) % 600)[30h:1m]) - min_over_time((timestamp(job:requests:max{job="a"}) % 600)[30h:1m])`) {
			require.InDelta(t, 0, interval, 0.0005, "the results have other timestamps than the cluster's")
		}
	})
}

func TestABackfillRefusesExpiredTimes(t *testing.T) {
	const file = `groups: [{name: g, interval: 6h, rules: [{record: 'b:m', expr: 'last_over_time(a:m[7h]) * 2'},
  {record: 'a:m', expr: 'sum(sum_over_time(m[1d]))'}, {record: 'c:m', expr: 'sum(sum_over_time(a:m[12h])) or vector(0)'}]}]`
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "bucket", "import", "-t", "a", blocksOfAges(t, []string{"m"}, 3, 8, 10))
		b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", file))
		for _, c := range []struct{ flag, value, refusal string }{
			{"--series-retention", "[{match: m, keep: 9d}]", `the inputs of rule "a:m" have expired`},
			{"--series-retention", "[{match: 'a:m', keep: 100y}, {match: 'b:m', keep: 5d}]", `rule "b:m": its results have expired`},
			{"--series-retention", `[{match: '{env="dev"}', keep: 2d}]`, ""},
			{"--bucket-retention", "9d", "have expired"},
		} {
			b.cli(0, "tenant", "set", "a", "--retention", "2d", "--now", c.flag, c.value)
			out, msg, code := b.try(0, "rules", "backfill", "-t", "a", "--start", "now-200h", "--dry-run")
			require.Contains(t, msg, c.refusal)
			require.Equal(t, c.refusal == "", code == 0, msg)
			if code != 0 {
				require.NotEmpty(t, advisedCommands(msg), msg)
				for _, command := range advisedCommands(msg) {
					b.cli(0, command...)
				}
			} else {
				require.Regexp(t, `(?s)\na:m +8 .*\nb:m +8 `, out, "the rules run in the order of their dependencies")
				require.Contains(t, msg, `rule "c:m" reads 12h of the results of "a:m", so its first results are partial`)
				_, msg, _ = b.try(0, "rules", "backfill", "-t", "a", "--start", "now-200h", "--dry-run", "--rule", "c:m")
				require.Contains(t, msg, `reads the results of "a:m", which --rule leaves out`)
			}
		}
	})
}

func TestABackfillNeedsABucket(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		b.cli(0, "tenant", "create", "a")
		_, msg, _ := b.try(0, "rules", "backfill", "-t", "a", "--start", "now-1d")
		require.Contains(t, msg, "needs a bucket")
	})
}
