package e2e

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/promql/parser"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/util/teststorage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

const monitoringIn = "../../../docs/monitoring"

// queriesWithoutData lists the queries that return no data on a healthy cluster, with the reason. Their
// metrics must still exist.
var queriesWithoutData = map[string]string{
	"job:muster_ingest_writes_failed:ratio_rate5m": "the status 5xx is counted from the first one on",
	"MusterWritesFail":                                 "the same",
	"MusterTenantNearLimit":                            "tenants below 80 % are not exported",
	"Tenants near a limit (empty below 80%)":           "the same",
	"instance:muster_ingest_memory_used:ratio":         "the nodes of this test have no memory budget",
	"MusterTenantThrottled":                            "the same",
	"Memory budget used (writes are refused from 75%)": "the same",

	"MusterTenantStopped":                               "only stopped tenants are exported",
	"MusterTokenExpires":                                "only tokens with a warning are exported",
	"MusterTokenRefused":                                "the same",
	"MusterWritesRefused":                               "these statuses are counted from the first one on",
	"Rate-limited writes (top 10 tenants)":              "the same",
	"Samples dropped by relabel rules (top 10 tenants)": "no tenant has rules",

	"HA pairs: samples by deduplication outcome":                         "no tenant has ha",
	"HA pairs: waiting standby requests (top 10 tenants; 503 is normal)": "the same",
	"HA pairs: time since the preferred sender changed (10 most recent)": "the same",
}

// rulesAndDashboardsFindTheirData runs every query in docs/monitoring over the metrics of a live
// cluster. Comparisons are rewritten to return 0 or 1, so that alerts that do not fire also return
// data.
func (b *bed) rulesAndDashboardsFindTheirData(t *testing.T) {
	// The failure tolerance must be 0, because one ring has only two replicas and complete query
	// results from it need both.
	testkit.Eventually(b.t, "the metrics say that no node may fail", func() error {
		if n, ok := b.scrape(t, 0)["muster_cluster_failure_tolerance{}"]; !ok || n != 0 {
			return fmt.Errorf("they say %v, %t", n, ok)
		}
		return nil
	})
	testkit.Until(b.t, "a node has listed the bucket", func() bool {
		for i := range b.nodes {
			if _, ok := b.scrape(t, i)["muster_bucket_lost_blocks{}"]; ok {
				return true
			}
		}
		return false
	})
	now, known, asked := time.Now(), lines{}, 0
	db := b.monitored(t, now)
	known.metrics(b.nodes[0].node.Reg)
	ask := func(name, expr string) {
		asked++
		tree, err := parser.NewParser(parser.Options{}).ParseExpr(expr)
		require.NoError(t, err, "%s", name)
		parser.Inspect(tree, func(node parser.Node, _ []parser.Node) error {
			switch n := node.(type) {
			case *parser.BinaryExpr:
				n.ReturnBool = n.Op.IsComparisonOperator()
				if n.Op == parser.LUNLESS { // its rewritten right side matches every series
					n.Op = parser.LAND
				}
			case *parser.VectorSelector:
				if strings.HasPrefix(n.Name, "muster_") {
					family := regexp.MustCompile("_(bucket|sum|count)$").ReplaceAllString(n.Name, "")
					require.True(t, known["metric "+family], "%s: there is no metric %s", name, n.Name)
				}
			}
			return nil
		})
		for _, v := range asPrometheus(t, db, now, tree.String()) {
			if !math.IsNaN(v) {
				return
			}
		}
		require.Contains(t, queriesWithoutData, name, "no answer to %s", tree)
	}
	eachRule(t, ask)
	eachPanel(t, ask)
	require.Greater(t, asked, 40)
}

func TestDashboardsShowPairsAndLostSamples(t *testing.T) {
	t.Parallel()
	var all []string
	eachPanel(t, func(_, expr string) { all = append(all, expr) })
	for _, metric := range []string{
		"muster_ha_samples_total", "muster_ha_waiting_requests_total", "muster_ha_preferred_since_timestamp_seconds",
		"muster_ingest_requests_limited_total", "muster_ingest_relabel_dropped_samples_total",
	} {
		require.Contains(t, strings.Join(all, "\n"), metric)
	}
}

// monitored returns a TSDB with four scrapes of the nodes' metrics under load, 30 seconds apart and
// ending at the given time.
func (b *bed) monitored(t *testing.T, now time.Time) promstorage.Queryable {
	db := teststorage.New(t)
	for ago := 90 * time.Second; ago >= 0; ago -= 30 * time.Second {
		b.write(0, "a", batch("m", 20, time.Now().UnixMilli())...)
		b.verdict(0, "a", snappy.Encode(nil, body(batch("m", 1, now.Add(-100*time.Hour).UnixMilli())...)))
		b.query(0, "-t", "a", "count(m)")
		app := db.AppenderV2(t.Context())
		for i, n := range b.nodes {
			add := func(ls labels.Labels, v float64) {
				ls = labels.NewBuilder(ls).Set("job", "muster").Set("instance", n.cfg.Name).Labels()
				_, err := app.Append(0, ls, 0, now.Add(-ago).UnixMilli(), v, nil, nil, promstorage.AOptions{})
				require.NoError(t, err)
			}
			add(labels.FromStrings(model.MetricNameLabel, "up"), 1)
			b.eachMetric(t, i, add)
		}
		require.NoError(t, app.Commit())
	}
	return db
}

// eachRule calls f for each rule, with the names of recording rules replaced by their expressions.
// Each alert must link to its runbook.
func eachRule(t *testing.T, f func(name, expr string)) {
	groups, errs := rulefmt.ParseFile(filepath.Join(monitoringIn, "rules.yml"), false, model.UTF8Validation, parser.NewParser(parser.Options{}), slog.New(slog.DiscardHandler))
	require.Empty(t, errs)
	runbooks := readDoc(t, "docs/runbooks.md")
	var recorded []string
	for _, g := range groups.Groups {
		for _, r := range g.Rules {
			f(r.Alert+r.Record, strings.NewReplacer(recorded...).Replace(r.Expr))
			if r.Record != "" {
				recorded = append(recorded, r.Record, "("+r.Expr+")")
			} else {
				require.Contains(t, runbooks, "\n## "+r.Alert+"\n")
				require.Regexp(t, "/docs/runbooks.md#"+strings.ToLower(r.Alert)+"$", r.Annotations["runbook_url"])
			}
		}
	}
}

// eachPanel calls f for each dashboard query, including the queries of dashboard variables.
func eachPanel(t *testing.T, f func(name, expr string)) {
	files, err := filepath.Glob(filepath.Join(monitoringIn, "*.json"))
	require.NoError(t, err)
	require.Len(t, files, 3)
	chosen := strings.NewReplacer("$job", "muster", "$instance", ".*", "$tenant", ".*", "$__rate_interval", "2m")
	values := regexp.MustCompile(`^label_values\((.*), (\w+)\)$`)
	for _, file := range files {
		var board struct {
			Templating struct {
				List []struct{ Name, Type, Definition string }
			}
			Panels []struct {
				Title   string
				Targets []struct{ Expr string }
			}
		}
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		require.NoError(t, json.Unmarshal(text, &board))
		for _, v := range board.Templating.List {
			if v.Type == "query" {
				require.Regexp(t, values, v.Definition)
				f(v.Name, chosen.Replace(values.ReplaceAllString(v.Definition, `count by ($2) ($1)`)))
			}
		}
		for _, p := range board.Panels {
			require.NotEmpty(t, p.Targets, p.Title)
			for _, target := range p.Targets {
				f(p.Title, chosen.Replace(target.Expr))
			}
		}
	}
}
