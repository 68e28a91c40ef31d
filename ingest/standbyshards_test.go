package ingest

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// reshard starts a new route with the given number of shards.
func (p *pairBed) reshard(shards int) {
	p.change(func() {
		t := &p.tenant
		t.FormerRoutes = append(t.FormerRoutes, &clusterpb.Route{Ring: t.Ring, Shards: uint32(t.Shards), EndMs: now()})
		t.Shards, t.Routed = shards, p.revision+1
	})
}

// The preferred sender's samples are on the replicas of former routes when the standby's arrive.
func TestAPairIsStoredOnceWhileItsShardsChange(t *testing.T) {
	var metrics []string
	for i := range 10 {
		metrics = append(metrics, fmt.Sprint("m", i))
	}
	for name, c := range map[string]struct {
		offset time.Duration
		behind bool
		extra  int
	}{
		"a healthy standby":        {5 * time.Second, false, 0},
		"a standby with a backlog": {5 * time.Second, true, 0},
		// No replica has the preferred sender's scrapes on both sides of a change, and neither is near enough.
		"scrapes half an interval apart": {7 * time.Second, true, 2},
	} {
		t.Run(name, func(t *testing.T) {
			onPairBeds(t, func(t *testing.T, p *pairBed) {
				a, b := p.scrapers(metrics...)
				b.offset = c.offset
				p.play(time.Minute+3*time.Second, a, b)
				b.cutOff = c.behind
				for _, shards := range []int{1, 8} {
					p.reshard(shards)
					p.play(time.Minute, a, b)
				}
				b.cutOff = false
				p.play(2*time.Minute, a, b)
				require.LessOrEqual(t, len(b.queue), 1)
				for _, m := range metrics {
					_, most := p.spacing(m)
					require.Equal(t, scrapeInterval, most, m)
					require.InDelta(t, 21, len(p.times(m)), float64(c.extra), m)
				}
			})
		})
	}
}
