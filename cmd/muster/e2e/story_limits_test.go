package e2e

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/golang/snappy"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/robust/scenarios"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func limitsHold(t *testing.T, b *bed) {
	b.cli(0, "tenant", "create", "over", "--active-series", "400")
	accepted := b.over(1, 1200, 50)
	least, most := scenarios.SeriesBand(400)
	require.GreaterOrEqual(t, accepted, least)
	require.LessOrEqual(t, accepted, most)
	again := b.over(2, 1200, 50)
	require.GreaterOrEqual(t, again, accepted, "series that were taken go on")
	require.LessOrEqual(t, again, most)
	testkit.Eventually(b.t, "each node warns of it", func() error {
		for i := range b.nodes {
			if used := b.limitUsed(i, "over", "active_series"); used < 0.8 {
				return fmt.Errorf("n%d: %v of the limit are used", i+1, used)
			}
		}
		return nil
	})
	b.cli(1, "tenant", "set", "over", "--active-series", "0")
	testkit.Eventually(b.t, "nothing is refused without a limit", func() error {
		if got := b.over(3, 500, 50); got != 500 {
			return fmt.Errorf("%d of 500 accepted", got)
		}
		return nil
	})
	ratesHold(t, b)
	burstsPass(t, b)
}

// over writes one sample to each series of the tenant "over", through all nodes in turn,
// and returns the number of accepted samples.
func (b *bed) over(round, series, each int) (accepted int) {
	b.t.Helper()
	all := batch("over", series, time.Now().UnixMilli())
	for first := 0; first < series; first += each {
		raw := snappy.Encode(nil, body(all[first:first+each]...))
		node := (round + first/each) % len(b.nodes)
		status, text := b.verdict(node, "over", raw)
		switch status {
		case 204:
			accepted += each
		case 400:
			var refused, of, stored int
			_, err := fmt.Sscanf(text, "%d of %d samples refused for good, %d stored", &refused, &of, &stored)
			require.NoError(b.t, err, text)
			require.Equal(b.t, each, refused+stored, text)
			require.Contains(b.t, text, "new series would exceed the active_series limit of 400", text)
			accepted += stored
		default:
			b.t.Fatalf("%d %s", status, text)
		}
	}
	return accepted
}

// limitUsed returns muster_tenant_limit_used_ratio for a tenant's limit on node i. It returns 0 if
// the metric is absent, which means that the tenant is not close to the limit.
func (b *bed) limitUsed(i int, tenant, limit string) float64 {
	b.t.Helper()
	families, err := b.nodes[i].node.Reg.Gather()
	require.NoError(b.t, err)
	for _, f := range families {
		if f.GetName() != "muster_tenant_limit_used_ratio" {
			continue
		}
		for _, m := range f.GetMetric() {
			if m.GetLabel()[0].GetValue() == limit && m.GetLabel()[1].GetValue() == tenant {
				return m.GetGauge().GetValue()
			}
		}
	}
	return 0
}

var came = regexp.MustCompile(`(\d+)% of its samples arrive at this node`)

// ratesHold checks that two nodes with equal traffic each allow half of a tenant's rate limit.
func ratesHold(t *testing.T, b *bed) {
	b.cli(0, "tenant", "create", "fast", "--samples-per-second", "10", "--burst-samples", "10")
	raw := snappy.Encode(nil, body(batch("fast", 1000, time.Now().UnixMilli())...))
	testkit.Eventually(b.t, "two nodes share the limit", func() error {
		var statuses [2]int
		var texts [2]string
		for i := range 2 { // write to both nodes before checking either response
			statuses[i], texts[i] = b.post(i, "fast", raw)
		}
		for i := range 2 {
			status, text := statuses[i], texts[i]
			if status == 204 {
				return fmt.Errorf("n%d took it", i+1) // the accepted request far exceeds the burst size, so the rate limiter will refuse the next attempt
			}
			require.Equal(t, 503, status, text)
			require.True(t, strings.HasPrefix(text, `tenant "fast" exceeds its rate limit samples_per_second: the limit is 10,`), text)
			part, err := strconv.Atoi(came.FindStringSubmatch(text)[1])
			require.NoError(t, err)
			if part < 40 || part > 60 {
				return fmt.Errorf("n%d: %s", i+1, text)
			}
		}
		return nil
	})
	require.GreaterOrEqual(t, b.limitUsed(0, "fast", "samples_per_second"), 1.0)
	b.cli(1, "tenant", "set", "fast", "--samples-per-second", "0")
	testkit.Eventually(b.t, "nothing is refused without a limit", func() error {
		for i := range b.nodes {
			if status, text := b.post(i, "fast", raw); status != 204 {
				return fmt.Errorf("n%d: %d %s", i+1, status, text)
			}
		}
		return nil
	})
}

// burstsPass checks that a tenant may send a minute's worth of samples at once through any node,
// but no more than that across all nodes.
func burstsPass(t *testing.T, b *bed) {
	b.cli(0, "tenant", "create", "lumpy", "--samples-per-second", "100")
	at := time.Now().UnixMilli()
	send := func(node int) int {
		at++
		status, text := b.verdict(node, "lumpy", snappy.Encode(nil, body(batch("lumpy", 300, at)...)))
		require.Contains(t, []int{204, 503}, status, text)
		return status
	}
	for range 5 { // send 15 seconds' worth of the rate limit through one node
		require.Equal(t, 204, send(1))
	}
	for range 15 { // send the remaining 45 seconds' worth of the one-minute burst through another node
		require.Equal(t, 204, send(2))
	}
	testkit.Eventually(b.t, "every node refuses what is beyond that", func() error {
		for i := range b.nodes {
			if send(i) != 503 {
				return fmt.Errorf("n%d took it", i+1)
			}
		}
		return nil
	})
}
