package rate

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/limits"
)

// sendPartlyRefused sends a request through node k, of which a series limit refuses some samples. It reports whether the
// rate limit accepted the request.
func (b *leaseBed) sendPartlyRefused(k, stored, refused int) bool {
	r := b.nodes[k]
	if r.Admit("a", b.tenant) != nil || r.Charge(b.t.Context(), "a", b.tenant, stored+refused) != nil {
		return false
	}
	r.Refund("a", b.tenant.Incarnation, refused)
	b.accepted[b.clock.Now().Unix()] += stored
	return true
}

func TestRefusedSeriesDoNotDelayOtherSamples(t *testing.T) {
	const limit = 1000
	b := newLeaseBed(t, 3, limits.Values{SamplesPerSecond: limit})
	began := b.clock.Now()
	b.run(300, func(second int) {
		for k := range 30 {
			require.True(t, b.sendPartlyRefused(k%3, 30, 970), "second %d", second)
		}
	})
	offered, _ := b.nodes[0].Measured("a", began)
	require.InDelta(t, 300, offered, 10)
}

func TestRefusedSeriesDoNotDelayOtherSamplesWithoutALeader(t *testing.T) {
	b := newLeaseBed(t, 1, limits.Values{SamplesPerSecond: 1000})
	b.clock.Advance(2 * partsAge)
	for range 1000 {
		require.True(t, b.sendPartlyRefused(0, 30, 970))
	}
	stored := 30 * 1000
	for stored < 100_000 && b.sendPartlyRefused(0, 999, 1) {
		stored += 999
	}
	require.InDelta(t, defaultBurstSeconds*1000, stored, 1000)
}

func TestRefundsCreateNoTokens(t *testing.T) {
	const limit, burst, seconds, each, nodes = 1000, 5000, 120, 500, 3
	for _, refused := range []int{1, each / 2, each - 50} {
		b := newLeaseBed(t, nodes, limits.Values{SamplesPerSecond: limit, BurstSamples: burst})
		b.run(seconds, func(second int) {
			if second == seconds/2 { // a new leader starts with a full bucket
				b.pool = Pool{}
			}
			for k := range 60 {
				b.sendPartlyRefused(k%nodes, each-refused, refused)
			}
		})
		_, stored := b.most()
		const leased = nodes * leaseAhead * limit // the new leader does not know the open leases
		require.LessOrEqual(t, stored, seconds*limit+2*(burst+each)+leased, "%d refused", refused)
		require.Greater(t, stored, seconds*limit*9/10, "%d refused", refused)
	}
}

func TestTheCreditIsOneBurstOfOneIncarnation(t *testing.T) {
	b := newLeaseBed(t, 1, limits.Values{SamplesPerSecond: 10, BurstSamples: 100})
	require.True(t, b.sendPartlyRefused(0, 0, 5000))
	require.EqualValues(t, 100, b.nodes[0].known("a").credit)
	b.tenant.Incarnation++
	require.NoError(t, b.nodes[0].Admit("a", b.tenant))
	b.nodes[0].Refund("a", b.tenant.Incarnation-1, 50)
	require.Zero(t, b.nodes[0].known("a").credit)
}

func TestARefundPaysTheDebtOfANodeWithoutALeader(t *testing.T) {
	b := newLeaseBed(t, 1, limits.Values{SamplesPerSecond: 100, BurstSamples: 1000})
	b.clock.Advance(2 * partsAge)
	for second := range 20 {
		require.True(t, b.sendPartlyRefused(0, 50, 1950), "second %d", second)
		b.clock.Advance(time.Second)
	}
	stored := 0
	for stored < 100_000 && b.sendPartlyRefused(0, 499, 1) {
		stored += 499
	}
	require.LessOrEqual(t, stored, 2*1000+499, "the bucket, the credit and one request")
}
