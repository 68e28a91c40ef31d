package store

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// A call that holds only one message at a time, even of the maximum size, needs so little memory that
// it may run although its tenant has used up its memory allowance.
func TestAHeavyQueryDoesNotStopACallWithFullFrames(t *testing.T) {
	memory := budget.NewMemory(128<<20, func() (uint64, int64) { return 1, 0 })
	b := newTestServer(t, func(c *Config, _ *Data) { c.Memory = memory })
	key, random := b.AddTenant("a"), rand.New(rand.NewPCG(1, 2))
	for i := range 64 {
		p := point{labels: labels.FromStrings("__name__", "m", "i", fmt.Sprint(i))}
		for k := range int64(2000) {
			p.samples = append(p.samples, sample{k * 1000, random.Float64()})
		}
		b.write(key, p)
	}
	heavy := memory.Open("") // simulates another call from the same Querier that uses up the Querier's memory allowance
	defer heavy.Close()
	for heavy.Charge(64<<10) == nil {
	}
	req := everything()
	req.ResponseBatchSize = 64
	require.Len(t, b.mustSeries(req).series, 64)
}
