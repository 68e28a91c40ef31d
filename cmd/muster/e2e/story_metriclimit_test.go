package e2e

import (
	"fmt"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// requireMetricCountsOfAScan compares each node's counts per metric with a scan of its head.
func (b *bed) requireMetricCountsOfAScan(tenant string) {
	b.t.Helper()
	all := tsdb.NewSlotSet(1, func(int) bool { return true })
	for i, n := range b.nodes {
		counted, err := n.node.TSDB.Usage().SeriesByMetric(b.t.Context(), b.keyOf(i, tenant), all)
		require.NoError(b.t, err)
		scan, err := n.node.TSDB.Usage().Cardinality(b.t.Context(), b.keyOf(i, tenant), tsdb.Part{Slots: all}, 100)
		require.NoError(b.t, err)
		if scan == nil {
			continue
		}
		require.Len(b.t, counted, len(scan.Metrics))
		for _, m := range scan.Metrics {
			require.EqualValues(b.t, m.Value, counted[m.Name], "%s on %s", m.Name, n.cfg.Name)
		}
	}
}

var metricLimitCount = regexp.MustCompile(`series_per_metric limit of \d+: (\d+)`)

// refusedAtMetricLimit returns the number of samples that a response has refused because of series_per_metric.
func refusedAtMetricLimit(response string) (samples int64) {
	if found := metricLimitCount.FindStringSubmatch(response); found != nil {
		samples, _ = strconv.ParseInt(found[1], 10, 64) // it has only digits
	}
	return samples
}

func TestOnlyTheOffenderLosesSeries(t *testing.T) {
	const limit, steady, fresh, perRequest = 200, 190, 20, 300
	for _, nodes := range []int{3, 6} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := slottedBed(t, nodes, 3, 32, func(c *server.Config) { c.ChunkFileBytes = 1 << 16 })
				b.cli(0, wordsOf("tenant create pay --shards 2 --active-series 100k --series-per-metric 200")...)
				rounds := 0
				var admitted atomic.Int64 // unlike a query, it omits the refused series that one replica has stored
				// Each request has new series of the offender. One also has the steady series and a new metric.
				round := func() {
					time.Sleep(time.Second)
					rounds++
					now := time.Now().UnixMilli()
					junk := batch("junk", 3*perRequest*rounds, now)[3*perRequest*(rounds-1):]
					others := append(batch("steady", steady, now), batch(fmt.Sprint("fresh", rounds), fresh, now)...)
					var sending sync.WaitGroup
					for k, extra := range [][]sample{nil, others, nil} {
						raw := snappy.Encode(nil, body(append(extra, junk[k*perRequest:(k+1)*perRequest]...)...))
						sending.Go(func() {
							status, text := b.post(k%2, "pay", raw)
							assert.Contains(t, []int{http.StatusNoContent, http.StatusBadRequest}, status, text)
							admitted.Add(perRequest - refusedAtMetricLimit(text))
						})
					}
					sending.Wait()
				}
				junk := func() float64 { return b.query(0, "-t", "pay", `count(junk)`)["{}"] }
				round()
				round()
				b.stop(2)
				time.Sleep(10 * time.Second)
				round()
				require.GreaterOrEqual(t, junk(), float64(limit/2))
				require.LessOrEqual(t, admitted.Load(), int64(3*limit))

				b.cli(0, "tenant", "set", "pay", "--shards", "16")
				round()
				round()
				b.start(2)
				b.settle()
				round()
				for _, n := range b.nodes {
					n.node.TSDB.Relief().CompactInOrder(t.Context(), 0)
				}
				round()
				b.stop(1)
				b.start(1)
				b.settle()
				round()

				require.LessOrEqual(t, admitted.Load(), int64(6*limit))
				require.Less(t, junk(), float64(rounds*3*perRequest/2))
				require.EqualValues(t, rounds*steady, b.query(0, "-t", "pay", `sum(count_over_time(steady[1h]))`)["{}"])
				require.EqualValues(t, rounds*fresh, b.query(0, "-t", "pay", `count(last_over_time({__name__=~"fresh.*"}[1h]))`)["{}"])
				b.requireMetricCountsOfAScan("pay")
			})
		})
	}
}

func TestThePrintedCommandsRaiseTheLimitOfAMetricAndFreeItsPlaces(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 3, 3, fewSlots)
		send := func(samples []sample) (int, string) { return b.post(0, "pay", snappy.Encode(nil, body(samples...))) }
		next := func(name string, n int) []sample {
			time.Sleep(time.Second)
			return batch(name, n, time.Now().UnixMilli())
		}
		b.cli(0, wordsOf("tenant create pay --samples-per-second 10")...)
		b.write(0, "pay", next("big", 30)...)
		time.Sleep(time.Second) // the third replica stores them after the response, and counts a third of them
		got := b.warnings(wordsOf("tenant set pay --series-per-metric 20,up=0")...)
		require.Contains(t, got, `metric "big" already has 30 series`)
		b.write(0, "pay", next("up", 50)...)

		var text string
		for range 10 { // together far more than the burst of 600 samples
			var status int
			status, text = send(next("junk", 200))
			require.Equal(t, http.StatusBadRequest, status, text)
		}
		require.Contains(t, text, `new series of metric "junk" would exceed its series_per_metric limit of 20: 180`)
		commands := regexp.MustCompile("`muster ([^`]+)`").FindAllStringSubmatch(text, -1)
		require.Len(t, commands, 2)
		for _, command := range commands {
			b.awaitStatus(command[0])
		}
		usage := strings.Join(strings.Fields(b.cli(0, "tenant", "usage", "pay")), " ")
		require.Contains(t, usage, `series_per_metric "big" 30 20 series_per_metric "junk" 20 20`)

		b.cli(0, wordsOf(commands[0][1])...)
		require.Equal(t, "0", b.shownFields("tenant", "show", "pay")["series_per_metric.metrics.up"])
		b.write(0, "pay", next("junk", 40)...)
		b.cli(0, wordsOf(commands[1][1])...)
		testkit.Eventually(t, "the places are free", func() error {
			if status, text := send(next("junk", 45)[40:]); status != http.StatusNoContent {
				return fmt.Errorf("%d: %s", status, text)
			}
			return nil
		})
	})
}

func TestSeriesPerMetricIsAppliedAsAWholeOrRefused(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 1, 1, fewSlots)
		shown := func(field string) string { return b.shownFields("tenant", "show", "pay")["series_per_metric."+field] }
		file := yamlFile(t, "id: pay\nseries_per_metric: {default: 5k, metrics: {up: 0, a: 7}}")
		b.cli(0, "tenant", "apply", "-f", file)
		require.Equal(t, []string{"5000", "7", "0"}, []string{shown("default"), shown("metrics.a"), shown("metrics.up")})
		require.Contains(t, b.cli(0, "tenant", "apply", "-f", file), "1 unchanged")
		b.cli(0, wordsOf("tenant set pay --series-per-metric b=1")...)
		require.Equal(t, []string{"0", "", "1"}, []string{shown("default"), shown("metrics.a"), shown("metrics.b")})

		b.cli(0, "settings", "set", "tenant_defaults.series_per_metric=2")
		b.write(0, "pay", batch("a", 3, time.Now().UnixMilli())...)
		b.cli(0, wordsOf("tenant set pay --series-per-metric default")...)
		status, _ := b.verdict(0, "pay", snappy.Encode(nil, body(batch("c", 3, time.Now().UnixMilli())...)))
		require.Equal(t, http.StatusBadRequest, status)

		tooMany := "1"
		for i := range 101 {
			tooMany += fmt.Sprintf(",m%d=1", i)
		}
		for _, value := range []string{"", "5,000", "-1", "up", "up=", "=5", "up=1,up=2", "a b=1", "9007199254740993", tooMany} {
			_, _, code := b.try(0, "tenant", "set", "pay", "--series-per-metric="+value)
			require.NotZero(t, code, value)
		}
		for _, value := range []string{"{defaults: 1}", "{default: }", "{metrics: {up: }}", "[1]"} {
			_, _, code := b.try(0, "tenant", "apply", "-f", yamlFile(t, "id: pay\nseries_per_metric: "+value))
			require.NotZero(t, code, value)
		}
	})
}

func TestAReplicaThatMissedTheAdmittedSeriesStaysBounded(t *testing.T) {
	const limit, requests = 100, 20
	for _, flag := range []string{"--active-series", "--series-per-metric"} {
		t.Run(flag, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := slottedBed(t, 3, 3, fewSlots)
				b.cli(0, "tenant", "create", "pay", flag, fmt.Sprint(limit))
				b.stop(2)
				time.Sleep(10 * time.Second)
				b.write(0, "pay", batch("junk", limit, time.Now().UnixMilli())...)
				time.Sleep(time.Minute) // the share for the stopped node expires
				b.start(2)
				b.settle()
				for k := 1; k <= requests; k++ {
					time.Sleep(time.Second)
					fresh := batch("junk", (k+1)*limit, time.Now().UnixMilli())[k*limit:]
					status, text := b.post(0, "pay", snappy.Encode(nil, body(fresh...)))
					require.Equal(t, http.StatusBadRequest, status, text)
				}
				require.LessOrEqual(t, b.query(0, "-t", "pay", `count(last_over_time(junk[1h]))`)["{}"], float64(3*limit))
			})
		})
	}
}
