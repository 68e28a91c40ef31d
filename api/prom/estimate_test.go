//go:build integration

package prom

import (
	"fmt"
	"net/http"
	"runtime"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// Dividing by a total matches each series with exactly one other series, so it must fit in memory
// just like the first query, which is a plain join with a small metric.
func TestAShareOfATotalFitsLikeAnyOtherJoin(t *testing.T) {
	h := boundedNode(t)
	for _, expr := range []string{
		`m * on(job) group_left() few`,
		`m / scalar(sum(m))`,
		`m / on() group_left() sum(m)`,
		`m / on(job) group_left() sum by (job) (m)`,
		`m / ignoring(i) group_left() sum without (i) (m)`,
		`m / on(job) group_left() (few and on(job) m)`,
	} {
		t.Run(expr, func(t *testing.T) {
			path, form := lastMinutes(expr, 200)
			code, text := post(t, h, path, form)
			require.Equal(t, http.StatusOK, code, text)
		})
	}
}

// A sum of histograms has the buckets of all its inputs, and a join copies that sum for each
// series.
func TestASumOfHistogramsWithDifferentBucketsStaysWithinTheBudget(t *testing.T) {
	b := newTestCluster(t, 1, 1, func(c *Config) {
		c.Memory = fixedMemory(nodeBudget)
		c.Local.LimitMemory(c.Memory)
	})
	key, m, at := b.AddTenant("a"), b.members[0], sample{ms(time.Minute), 1}
	for i := range 2000 {
		m.write(key, labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)), at)
	}
	counts := make([]int64, 100)
	for i := range counts {
		counts[i] = 1
	}
	for i := range 200 {
		h := histogramOf(counts)
		h.Schema, h.PositiveSpans[0] = 8, histogram.Span{Offset: int32(i * len(counts)), Length: uint32(len(counts))}
		m.writeAny(key, labels.FromStrings("__name__", "h", "i", fmt.Sprint(i)), anySample{sample: at, h: h})
		// The buckets move with every sample, so each sample is a counter reset and starts a new chunk.
		m.writeAny(key, labels.FromStrings("__name__", "moving"), anySample{sample: sample{at.t + int64(i), 1}, h: h.Copy()})
	}
	runtime.GC()
	for _, sum := range []string{`sum(h)`, `avg(h * 2)`, `sum by (i) (sum(h))`, `sum_over_time(moving[5m])`} {
		path, form := lastMinutes(`count(m * on() group_left() `+sum+`)`, 0)
		code, text := post(t, m.api.Tenant("a"), path, form)
		require.Equal(t, http.StatusUnprocessableEntity, code, "%s: %s", sum, text)
	}
}
