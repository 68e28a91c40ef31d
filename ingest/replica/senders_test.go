package replica

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// BenchmarkNoteSenders records the scrapes of 100,000 series, in shares of 2,000 series.
func BenchmarkNoteSenders(b *testing.B) {
	const size, series = 2000, 100_000
	l := senderLog{tenants: map[tenantKey]*tenantCoverage{}}
	out, batch := make([]peerpb.Outcome, size), &wire.Batch{}
	for n := 0; b.Loop(); n += size {
		b.StopTimer()
		batch.Reset()
		layout := wire.NewLayout(wire.Limits{}, batch)
		for k := n; k < n+size; k++ {
			require.NoError(b, layout.Float(labels.FromStrings("__name__", "up", "instance", string(rune(0x10000+k%series))), 0, int64(k/series)*15_000, 1))
		}
		b.StartTimer()
		share := &peerpb.Share{Frames: batch.Frames, Senders: []uint32{1}}
		sent := samplesOf(share)
		l.note(share, *sent, out)
		sentLists.Put(sent)
	}
	b.ReportMetric(float64(b.Elapsed())/float64(b.N*size), "ns/sample")
}
