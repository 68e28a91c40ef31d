package scenarios

import (
	"testing"

	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// TestAStoreIsComparedSampleBySample checks that missing and invalid samples are detected.
func TestAStoreIsComparedSampleBySample(t *testing.T) {
	l, err := load.New(load.Config{Tenants: []string{"a"}, Series: 2 * load.Names, Labels: 10, PerRequest: load.Names}, []load.Target{{}})
	if err != nil {
		t.Fatal(err)
	}
	first, second := l.Templates[0], l.Templates[1]
	want := load.Ledger{first: {{At: 10, Round: 1}, {At: 20, Round: 2}, {At: 30, Round: 3}}, second: {{At: 10, Round: 1}}}
	all := len(want[first])*first.Samples() + len(want[second])*second.Samples()
	slots := map[*load.Template][]int{first: make([]int, first.Samples()), second: make([]int, second.Samples())}
	slots[first][49] = 1 // Put this series in a slot of n2, whose store is not checked.

	v := func(round int) float64 { return load.Value(1, round) }
	for _, c := range []struct {
		name   string
		series int // index of the series under test in the first request template
		chunks [][]point
		want   StoreCount
	}{
		{"all", 1, [][]point{{{10, v(1)}, {20, v(2)}, {30, v(3)}}}, StoreCount{Missing: 3}},
		{"one missing", 1, [][]point{{{10, v(1)}, {30, v(3)}}}, StoreCount{Missing: 4}},
		{"in two chunks", 1, [][]point{{{10, v(1)}, {20, v(2)}}, {{20, v(2)}, {30, v(3)}}}, StoreCount{Missing: 3, Repeated: 1}},
		{"twice in one", 1, [][]point{{{10, v(1)}, {20, v(2)}, {20, v(2)}, {30, v(3)}}}, StoreCount{Missing: 3, Twice: 1}},
		{"another value", 1, [][]point{{{10, v(1)}, {20, v(3)}, {30, v(3)}}}, StoreCount{Missing: 4, Wrong: 1}},
		{"never sent", 1, [][]point{{{10, v(1)}, {20, v(2)}, {30, v(3)}, {40, v(4)}}}, StoreCount{Missing: 3, Unknown: 1}},
		{"another node's", 49, [][]point{{{10, load.Value(49, 1)}}}, StoreCount{Missing: 6, Foreign: 1}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := StoreCount{Store: "n1"}
			of := &tenantCheck{
				storeCheck: &storeCheck{load: l, table: testbed.Table{Slots: []testbed.Slot{{Replicas: []string{"n1"}}, {Replicas: []string{"n2"}}}}, slots: slots},
				tenant:     "a", want: want, report: &r, seen: map[*load.Template][]bool{},
			}
			// Add all samples of every series except series 1 and 2 of the first request, whose samples depend on
			// the test case.
			for i := range first.Samples() - 1 {
				if i == 1 || i == 2 {
					continue
				}
				add(t, of, i, []point{{10, load.Value(i, 1)}, {20, load.Value(i, 2)}, {30, load.Value(i, 3)}})
			}
			for i := range second.Samples() {
				add(t, of, first.Samples()+i, []point{{10, load.Value(i, 1)}})
			}
			add(t, of, c.series, c.chunks...)
			of.finish()
			of.absent(func(int) bool { return true })
			if got := (StoreCount{Missing: r.Missing, Repeated: r.Repeated, Twice: r.Twice, Wrong: r.Wrong, Unknown: r.Unknown, Foreign: r.Foreign}); got != c.want {
				t.Errorf("found %+v, want %+v", got, c.want)
			}
			if want := int64(all - len(want[first])); r.Wanted != want {
				t.Errorf("%d samples belong to the store, want %d", r.Wanted, want)
			}
		})
	}
}

type point struct {
	At    int64
	Value float64
}

// add feeds the chunks of one series to the check.
func add(t *testing.T, of *tenantCheck, series int, chunks ...[]point) {
	t.Helper()
	for _, points := range chunks {
		var chunk []load.Sample
		for _, p := range points {
			chunk = append(chunk, load.Sample(p))
		}
		if err := of.add(series, chunk); err != nil {
			t.Fatal(err)
		}
	}
}
