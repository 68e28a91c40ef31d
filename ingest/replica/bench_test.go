package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

func BenchmarkCheckShare(b *testing.B) {
	batch := writetest.Batch(b, writetest.Realistic(0, 2000, time.Now().UnixMilli()))
	s := &peerpb.Share{Tenant: tenantID, Seen: 10, Samples: 2000, Frames: batch.Frames}
	for _, nodes := range []int{3, 5} {
		b.Run(fmt.Sprintf("nodes=%d", nodes), func(b *testing.B) {
			r := view.NewRing(1, "r", writetest.Table(b, 4096, nodes, 3, 2, 5))
			h := view.Holding{Holding: ring.Holding{Self: 1, Revision: 10, Incarnation: 1, Ring: 1, Routed: 1, Table: r.Table}, TenantRing: r}
			b.ReportAllocs()
			for b.Loop() {
				if _, err := checkShare(s, false, h); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/2000, "ns/series")
		})
	}
}
