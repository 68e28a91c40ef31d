package large

import (
	"testing"

	"github.com/muster-metrics/muster/scripts/robust/load"
)

func TestTheCountFindsEveryKindOfDifference(t *testing.T) {
	const series = perRequest / load.Names
	first, second := load.Sent{At: 10, Round: 1}, load.Sent{At: 20, Round: 2}
	e := expectation{requests: [][]load.Sent{{first, second}}, erasedUntil: first.At}
	for _, c := range []struct {
		name   string
		metric int
		stored []load.Sent
		want   count
	}{
		{"complete", keptMetric, []load.Sent{second, first}, count{found: 2 * series}},
		{"empty", keptMetric, nil, count{missing: 2 * series}},
		{"a duplicate instead of a sample", keptMetric, []load.Sent{first, first}, count{found: series, missing: series}},
		{"a second value", keptMetric, []load.Sent{first, second, {At: 20, Round: 3}}, count{found: 2 * series, wrong: series}},
		{"erased", erasedMetric, []load.Sent{second}, count{found: series}},
		{"not erased", erasedMetric, []load.Sent{first, second}, count{found: series, unacknowledged: series}},
	} {
		var got count
		err := e.compare(c.metric, func(each chunkFunc) error {
			for i := c.metric; i < perRequest; i += load.Names {
				for _, s := range c.stored {
					if err := each(i, []load.Sample{{At: s.At, Value: value(i, s.Round)}}); err != nil {
						return err
					}
				}
			}
			return nil
		}, &got)
		got.firstMissing = ""
		if err != nil || got != c.want {
			t.Errorf("%s: got %v, %v; want %v", c.name, got, err, c.want)
		}
	}
}
