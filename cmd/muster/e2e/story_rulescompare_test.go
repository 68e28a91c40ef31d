package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

// importConstant imports a series of tenant a with a sample every minute, between two ages.
func (b *bed) importConstant(series labels.Labels, from, to time.Duration, v float64) {
	var times []int64
	for age := from; age > to; age -= time.Minute {
		times = append(times, time.Now().Add(-age).UnixMilli())
	}
	dir := b.t.TempDir()
	block := apitest.Block{ID: ulid.Make(), Series: []apitest.BlockSeries{apitest.FloatSeries(series, func(int64) float64 { return v }, times...)}}
	require.NoError(b.t, block.Write(dir))
	b.cli(0, "bucket", "import", "-t", "a", dir)
}

// backfillText runs a backfill of tenant a that must succeed, and returns all its output.
func (b *bed) backfillText(i int, args ...string) string {
	b.t.Helper()
	out, msg, code := b.try(i, append([]string{"rules", "backfill", "-t", "a"}, args...)...)
	require.Zero(b.t, code, msg)
	return msg + out
}

// advisedCommands returns the arguments of the commands in a message.
func advisedCommands(text string) (all [][]string) {
	for _, command := range regexp.MustCompile("`muster (.*?)`").FindAllStringSubmatch(text, -1) {
		all = append(all, shellWords(command[1]))
	}
	return all
}

// replaceAsAdvised runs the commands in a warning about existing results.
func (b *historyBed) replaceAsAdvised(text string) {
	b.cli(0, "settings", "set", "deletion_delay=5m")
	commands := advisedCommands(text)
	b.cli(0, commands[0]...)
	b.await("the deletion is erased", func() bool { return b.steps()[0].State == admin.DeletionErased })
	require.Contains(b.t, b.cli(0, commands[1]...), "erased")
	b.cli(0, shellWords(strings.Replace(strings.Join(commands[2], " "), "NUMBER", fmt.Sprint(b.steps()[0].ID), 1))...)
	b.cli(0, commands[3]...)
	require.Contains(b.t, b.cli(0, commands[4]...), "STATE")
}

func (b *bed) onlyValue(i int, args ...string) float64 {
	b.t.Helper()
	got := b.query(i, append([]string{"-t", "a"}, args...)...)
	require.Len(b.t, got, 1)
	return slices.Collect(maps.Values(got))[0]
}

func TestABackfillLeavesTheTimesOfAnOutageToTheCluster(t *testing.T) {
	const file = `groups: [{name: g, interval: 5s, rules: [{record: 'job:queue:sum', expr: 'sum(queue)'}]}]`
	for _, situation := range []string{"running", "new", "renamed", "without its owner"} {
		t.Run(situation, func(t *testing.T) {
			nodes := 1
			if situation == "without its owner" {
				testkit.Long(t)
				nodes = 3
			}
			withHistory(t, nodes, func(t *testing.T, b *historyBed) {
				queue, via := labels.FromStrings("__name__", "queue"), 0
				send := func(seconds int, v float64) {
					for range seconds {
						time.Sleep(time.Second)
						b.write(via, "a", sample{queue, time.Now().UnixMilli(), v})
					}
				}
				if situation != "new" {
					b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", file))
				}
				send(60, 100)
				cut := time.Now()
				time.Sleep(2 * time.Minute)
				switch situation {
				case "new", "renamed":
					b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", strings.Replace(file, "name: g", "name: h", 1)))
				case "without its owner":
					var list admin.RuleGroups
					require.NoError(t, json.Unmarshal([]byte(b.cli(0, "rules", "list", "-o", "json")), &list))
					owner := int(list.Groups[0].Owner[1] - '1')
					via = (owner + 1) % nodes
					b.stop(owner)
					time.Sleep(5 * time.Second)
				}
				text := b.backfillText(via, "--start", "now-1h")
				require.NotContains(t, text, "warning")
				stopped, err := time.Parse(time.RFC3339, matchIn(t, text, `stops at (\S+): `))
				require.NoError(t, err)
				require.WithinDuration(t, cut, stopped, 10*time.Second)

				back := time.Now()
				var backlog []sample
				for at := cut.Add(time.Second); at.Before(back); at = at.Add(time.Second) {
					backlog = append(backlog, sample{queue, at.UnixMilli(), 1})
				}
				b.write(via, "a", backlog...)
				send(150, 1)
				outage := fmt.Sprintf("job:queue:sum[115s] @ %d", cut.Unix()+120)
				require.EqualValues(t, 23, b.onlyValue(via, "count_over_time("+outage+")"))
				require.EqualValues(t, 1, b.onlyValue(via, "max_over_time("+outage+")"))
				var imports admin.Imports
				require.NoError(t, json.Unmarshal([]byte(b.cli(via, "bucket", "imports", "-o", "json")), &imports))
				for _, one := range imports.Imports {
					require.LessOrEqual(t, one.MaxTime, cut.UnixMilli()+1, "the bucket has results of the outage")
				}
				require.Contains(t, b.backfillText(via, "--start", "now-1h"), "no result is missing")
			})
		})
	}
}

func TestABackfillOfANewGroupLeavesNoGapBeforeItsFirstEvaluation(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", `groups: [{name: g, interval: 1m, rules: [{record: 'r:one', expr: 'vector(1)'}]}]`))
		require.Contains(t, b.backfillText(0, "--start", "now-1h"), "first evaluation")
		time.Sleep(5 * time.Minute)
		require.EqualValues(t, 60, b.onlyValue(0, "count_over_time(r:one[1h] offset 2m)"))
	})
}

func TestABackfillAddsSeriesUnlessSumsWouldDouble(t *testing.T) {
	const file = `groups: [{name: g, interval: 5m, rules: [{record: 'job:m:sum', expr: 'sum by (job) (m)'}]}]`
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		times := []string{"--start", fmt.Sprint(time.Now().Add(-1202 * time.Hour).Unix()), "--end", fmt.Sprint(time.Now().Add(-1198 * time.Hour).Unix())}
		b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", file))
		for _, job := range []string{"eu", "us"} {
			b.importConstant(labels.FromStrings("__name__", "m", "job", job), 1202*time.Hour+10*time.Minute, 1197*time.Hour, 1)
			require.NotContains(t, b.backfillText(0, times...), "warning")
			require.EqualValues(t, 48, b.onlyValue(0, `count_over_time(job:m:sum{job="`+job+`"}[60d])`))
		}
		b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", strings.Replace(file, "by (job)", "", 1)))
		text := b.backfillText(0, times...)
		require.Contains(t, text, `warning: rule "job:m:sum" lacks series at 48 times`)
		require.NotContains(t, text, "no result is missing")
		require.EqualValues(t, 2, b.onlyValue(0, "--time", "now-1200h", "sum(job:m:sum)"))

		b.replaceAsAdvised(text)
		require.EqualValues(t, 2, b.onlyValue(0, "--time", "now-1200h", "job:m:sum"))
		require.NotContains(t, b.backfillText(0, times...), "warning")
	})
}

func TestOutdatedTotalsAreReplacedAsTheBackfillAdvises(t *testing.T) {
	const file = `groups: [{name: g, interval: 10m, rules: [{record: 'r:m', expr: m}, {record: 'r:total', expr: 'avg_over_time(r:m[30d])'}]}]`
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		m := labels.FromStrings("__name__", "m")
		b.importConstant(m, 4*oneDay, 3*oneDay, 10)
		b.importConstant(m, 3*oneDay, oneDay, 0)
		b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", file))
		at := func(age time.Duration) string { return fmt.Sprint(time.Now().Add(-age).Unix()) }
		all, probe := []string{"--start", at(4 * oneDay), "--end", at(oneDay)}, at(oneDay+time.Hour)
		b.backfillText(0, "--start", at(2*oneDay), "--end", at(oneDay))
		require.NotContains(t, b.backfillText(0, "--start", at(2*oneDay), "--end", at(oneDay)), "warning")

		text := b.backfillText(0, all...)
		require.Contains(t, text, `warning: rule "r:total" has 144 outdated values`)
		require.EqualValues(t, 144, b.backfill(all...).Rules[1].Outdated.Count)
		b.replaceAsAdvised(text)

		require.InDelta(t, 10.0*144/426, b.onlyValue(0, "--time", probe, "last_over_time(r:total[10m])"), 0.03)
		text = b.backfillText(0, all...)
		require.NotContains(t, text, "warning")
		require.Contains(t, text, "no result is missing")
	})
}

func TestLateSamplesCauseNoWarningOfABackfill(t *testing.T) {
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", `groups: [{name: g, interval: 10s, rules: [{record: 'r:sum', expr: 'sum(m)'}]}]`))
		began := time.Now()
		var late []sample
		for i := range 60 {
			time.Sleep(10 * time.Second)
			scrape := func(job string) sample {
				return sample{labels.FromStrings("__name__", "m", "job", job), time.Now().UnixMilli(), float64(i) / 10}
			}
			b.write(0, "a", scrape("a"))
			if i%20 == 10 {
				late = append(late, scrape("b"))
			} else {
				b.write(0, "a", scrape("b"))
			}
		}
		b.write(0, "a", late...)
		text := b.backfillText(0, "--start", fmt.Sprint(began.Unix()))
		require.Contains(t, text, "has 3 different values")
		require.NotContains(t, text, "warning")
	})
}

func TestABackfillHasTheClustersValuesOrRefusesTheRule(t *testing.T) {
	const file = `groups: [{name: g, interval: 10s, rules: [{record: 'job:series:count', expr: 'count by (job) ({job="a"})'},
  {record: 'm:count', expr: 'sum(count_over_time(m[5m + step()]))'}]}]`
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		b.importConstant(labels.FromStrings("__name__", "m", "job", "a"), 50*time.Hour, 48*time.Hour, 1)
		b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", file))
		_, msg, code := b.try(0, "rules", "backfill", "-t", "a", "--start", "now-49h", "--end", "now-48h")
		require.Equal(t, 1, code)
		require.Contains(t, msg, `rule "job:series:count" cannot be evaluated as the cluster does`)
		b.cli(0, advisedCommands(msg)[0]...)
		require.EqualValues(t, 5, b.onlyValue(0, "max_over_time(m:count[3d])"))
		require.EqualValues(t, 360, b.onlyValue(0, "count_over_time(m:count[3d])"))
	})
}

func TestALongRangeIsRefusedOnlyOnceSamplesCanHaveExpired(t *testing.T) {
	const file = `groups: [{name: g, interval: 1h, rules: [{record: 'r:m', expr: m}, {record: 'r:total', expr: 'avg_over_time(r:m[30d])'}]}]`
	withHistory(t, 1, func(t *testing.T, b *historyBed) {
		m := labels.FromStrings("__name__", "m")
		b.cli(0, "tenant", "set", "a", "--retention", "2d", "--bucket-retention", "30d", "--now")
		b.importConstant(m, 10*oneDay, 0, 1)
		b.cli(0, "rules", "apply", "-t", "a", b.save("r.yml", file))
		b.backfillText(0, "--start", "now-5d")
		require.EqualValues(t, 96, b.onlyValue(0, "count_over_time(r:total[4d] offset 2h)"))

		b.importConstant(m, 29*oneDay, 28*oneDay, 1)
		b.cli(0, "tenant", "set", "a", "--bucket-retention", "20d", "--now")
		b.await("the oldest block has expired", func() bool { return b.marks() > 0 })
		_, msg, code := b.try(0, "rules", "backfill", "-t", "a", "--start", "now-8d")
		require.Equal(t, 4, code)
		require.Contains(t, msg, `the inputs of rule "r:total" have expired`)
		commands := advisedCommands(msg)
		require.Len(t, commands, 1)
		b.cli(0, commands[0]...)
		require.EqualValues(t, 168, b.onlyValue(0, "count_over_time(r:m[7d] offset 2h)"))
	})
}
