package quorum

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ingest/writetest"
)

func BenchmarkRoute(b *testing.B) {
	pool.PoisonReleased.Store(false)
	defer pool.PoisonReleased.Store(true)
	batch := writetest.Batch(b, writetest.Realistic(0, 2000, time.Now().UnixMilli()))
	frames := pool.Get(1)
	for _, c := range []struct{ nodes, slots int }{{3, 4096}, {5, 4096}, {9, 64}, {9, 4096}, {30, 4096}} {
		b.Run(fmt.Sprintf("nodes=%d/slots=%d", c.nodes, c.slots), func(b *testing.B) {
			r := view.NewRing(1, "r", writetest.Table(b, c.slots, c.nodes, 3, 2, 5))
			b.ReportAllocs()
			for b.Loop() {
				p := route(r, 99, 7, batch, nil, frames)
				for i := range p.shares {
					p.shares[i].gather(batch).buf.Release()
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/2000, "ns/series")
		})
	}
}

func BenchmarkQuorumTracker(b *testing.B) {
	raw, _ := writetest.Realistic(0, 2000, time.Now().UnixMilli()).Marshal()
	batch := &wire.Batch{}
	if err := wire.WalkV1(raw, wire.Limits{MinTime: math.MinInt64}, batch); err != nil {
		b.Fatal(err)
	}
	frames := pool.Get(1)
	p := route(view.NewRing(1, "r", writetest.Table(b, 4096, 5, 3, 2, 5)), 99, 7, batch, nil, frames)
	b.ReportAllocs()
	for b.Loop() {
		t := newTracker(batch)
		t.openVotes(&p, 0)
		for i := range p.shares {
			t.countStored(&p.shares[i])
		}
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/2000, "ns/series")
}
