package rate

import (
	"math"
	"strconv"
	"testing"
	"time"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/limits"
)

// TestNodesShareALimitByDemand checks that each node allows a part of the limit proportional to its
// traffic, and that the parts add up to the limit.
func TestNodesShareALimitByDemand(t *testing.T) {
	clock := writetest.NewClock()
	tn := view.Tenant{Incarnation: 7, Limits: limits.Values{SamplesPerSecond: 1000, BurstSamples: 1000}}
	nodes := []*Limiter{}
	for range 3 {
		nodes = append(nodes, New(clock.Now, func() {}))
	}
	granted := make([]float64, 3)
	// The nodes receive 30%, 10% and 60% of 3,000 samples per second, in requests of 10 samples.
	offer := []int{90, 30, 180}
	for second := range 30 {
		for tick := range 100 {
			for k, i := range nodes {
				for q := tick * offer[k] / 100; q < (tick+1)*offer[k]/100; q++ {
					if i.Admit("a", tn) != nil {
						continue
					}
					if i.Charge(t.Context(), "a", tn, 10) == nil && second >= 10 {
						granted[k] += 10
					}
				}
			}
			clock.Advance(10 * time.Millisecond)
		}
		total := 0.0
		for _, i := range nodes {
			_, samples := i.Demands()
			for _, n := range samples {
				total += float64(n)
			}
		}
		for _, i := range nodes {
			of := map[uint64]float64{}
			tenants, samples := i.Demands()
			for k, tenant := range tenants {
				of[tenant] = float64(samples[k]) / total
			}
			i.SetParts(of, 1.0/3)
		}
	}
	all := 0.0
	for k, g := range granted {
		all += g
		if want := 20_000 * float64(offer[k]) / 300; math.Abs(g-want) > want/10 {
			t.Errorf("node %d granted %v, want about %v", k+1, g, want)
		}
	}
	if all < 19_800 || all > 20_200 {
		t.Errorf("%v granted in 20 seconds, want 20000 within 1 %%", all)
	}
	// The leader stops telling the nodes which fraction of the rate limit each may allow.
	clock.Advance(4 * time.Second)
	if got := nodes[0].part(7, clock.Now()); got > 0.35 {
		t.Errorf("part %v after 4 seconds, want what it was", got)
	}
	clock.Advance(2 * time.Second)
	if got := nodes[0].part(7, clock.Now()); got != 1 {
		t.Errorf("part %v after 6 seconds, want the whole limit", got)
	}
}

func TestRateLimiterForgetsIdleTenants(t *testing.T) {
	clock := writetest.NewClock()
	r := New(clock.Now, func() {})
	for k := range 100 {
		if err := r.Charge(t.Context(), strconv.Itoa(k), view.Tenant{Incarnation: uint64(k + 1), Limits: limits.Values{SamplesPerSecond: 10}}, 1); err != nil {
			t.Fatal(err)
		}
	}
	r.Sweep(func(id string) bool { return len(id) == 1 })
	if len(r.tenants) != 10 {
		t.Fatalf("%d tenants, want 10", len(r.tenants))
	}
	clock.Advance(idleTimeout + time.Second)
	r.Sweep(func(string) bool { return true })
	if len(r.tenants) != 0 {
		t.Fatalf("%d tenants, want none", len(r.tenants))
	}
	// The limiter keeps no state for a tenant without a rate limit.
	if err := r.Charge(t.Context(), "free", view.Tenant{Incarnation: 1}, 1); err != nil || len(r.tenants) != 0 {
		t.Fatalf("%v, %d tenants", err, len(r.tenants))
	}
}
