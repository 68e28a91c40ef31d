package stats

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/muster-metrics/muster/cluster/fanout"
)

// BenchmarkAnswerForAThousandMembers measures the work of the merging node, both for the initial
// load of a console page and for an incremental update.
func BenchmarkAnswerForAThousandMembers(b *testing.B) {
	bounds := []float64{.001, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10}
	r := newRing(statisticsOf(bounds))
	r.begin(1000, Reading{Copies: 3})
	now := Reading{Copies: 3, MemoryBytes: 1 << 30}
	for step := range int64(points) {
		now.Writes = make([]uint64, len(bounds)+1)
		for k := range 7 {
			now.Writes[k] = uint64(100 * step)
		}
		now.Acknowledged, now.Series = now.Acknowledged+33333, now.Series+1
		r.record(1001+step, now)
	}
	for _, last := range []int64{points, 1} {
		b.Run(fmt.Sprintf("%d points", last), func(b *testing.B) {
			text, err := json.Marshal(r.after(r.last-last, false))
			if err != nil {
				b.Fatal(err)
			}
			b.SetBytes(int64(1000 * len(text)))
			for b.Loop() {
				answers := make([]fanout.Response[Points], 1000)
				for k := range answers {
					answers[k].Node = fmt.Sprint(k)
					if err := json.Unmarshal(text, &answers[k].Body); err != nil {
						b.Fatal(err)
					}
				}
				a := merge(answers, r.last-last, r.last, false, bounds)
				if _, err := json.Marshal(a); err != nil || len(a.Cluster.Samples) != int(last) {
					b.Fatal(err)
				}
			}
		})
	}
}
