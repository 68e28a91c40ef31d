package prom

import (
	"fmt"
	"math"
	"net/http"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

// A query may use a quarter of smallBudget, and the chunks of denseSeries series are larger than that.
const smallBudget, denseSeries, denseSamples = 4 << 20, 150, 1000

func denseSamplesBefore(age time.Duration) []sample {
	all := make([]sample, denseSamples)
	for i := range all {
		all[i] = sample{ms(age) - denseSamples + int64(i), math.Sqrt(float64(i))}
	}
	return all
}

func writeDense(key tsdb.Key, to ...*member) {
	for _, m := range to {
		for i := range denseSeries {
			m.write(key, labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)), denseSamplesBefore(time.Minute)...)
		}
	}
}

func wholeMonth() *prompb.Query {
	q := readQuery("m")
	q.StartTimestampMs = ms(30 * oneDay)
	return q
}

func TestChunksFromEverySourceLeaveTheHeap(t *testing.T) {
	testkit.Long(t)
	const count = "sum(count_over_time(m{i=~\".+\"}[30d]))"
	for name, setUp := range map[string]func(t *testing.T) *testCluster{
		"head": func(t *testing.T) *testCluster {
			b := newTestCluster(t, 1, 1)
			writeDense(b.AddTenant("a"), b.members...)
			return b
		},
		"members": func(t *testing.T) *testCluster {
			b := newTestCluster(t, 3, 3)
			writeDense(b.AddTenant("a"), b.members[1:]...)
			return b
		},
		"gateway": func(t *testing.T) *testCluster {
			c, all := chunkenc.NewXORChunk(), denseSamplesBefore(20*oneDay)
			app, _ := c.Appender()
			for _, s := range all {
				app.Append(0, s.t, s.v)
			}
			block := blockOf("a", "n1")
			for i := range denseSeries {
				block.Series = append(block.Series, apitest.BlockSeries{
					Labels: labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)), Chunk: chunks.Meta{MinTime: all[0].t, MaxTime: all[len(all)-1].t, Chunk: c},
				})
			}
			b := gatewayCluster(t, 3, apitest.NewGateway(t, block))
			b.AddTenant("a")
			return b
		},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				b := setUp(t)
				m := b.members[0]
				var reads [][]string
				for _, kind := range responseTypes {
					reads = append(reads, readWithClient(t, m.api.Tenant("a"), kind, wholeMonth()))
				}
				b.setBudget(smallBudget)
				requireValue(t, m, "a", count, denseSeries*denseSamples)
				require.Contains(t, ask(t, m.api.AllTenants(), "query", instant(count)).requireComplete(t), fmt.Sprint(denseSeries*denseSamples))
				for i, kind := range responseTypes {
					require.Len(t, reads[i], denseSeries*(1+denseSamples))
					require.Equal(t, reads[i], readWithClient(t, m.api.Tenant("a"), kind, wholeMonth()))
				}

				cfg := m.api.cfg
				cfg.Memory = fixedMemory(smallBudget)
				got := ask(t, New(cfg).Tenant("a"), "query", instant(count))
				require.Equal(t, http.StatusUnprocessableEntity, got.code, "without a spill file, the chunks are charged")
			})
		})
	}
}

func TestChunksOfLocalBlocksNeedNoSpillFile(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1, 1, func(c *Config) { c.Memory = fixedMemory(smallBudget) })
		job := fleetMetrics{"day", 15, oneDay}
		b.members[0].addBlock(b.AddTenant("a"), job, 120)
		requireValue(t, b.members[0], "a", `sum(count_over_time(latency_bucket[2d])) + sum(count_over_time(cpu_seconds_total[2d]))`, 10*job.hosts*24*60)
	})
}

func TestTheMajorityDecidesBetweenSpilledValues(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key, last := b.AddTenant("a"), labels.FromStrings("__name__", "m", "i", "last")
		writeDense(key, b.members...)
		for i, m := range b.members {
			m.write(key, last, append(denseSamplesBefore(time.Minute), sample{ms(time.Second), []float64{9, 5, 5}[i]})...)
		}
		b.setBudget(smallBudget)
		for _, m := range b.members {
			requireValue(t, m, "a", `sum(last_over_time(m[5m]) and {i="last"})`, 5)
		}
	})
}
