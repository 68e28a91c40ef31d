package repair

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

// n3 has fetched a sample that the other replicas have in their heads. If only n3 accepted a
// different value for that timestamp, the write would be refused, yet queries could return the new
// value.
func TestAHealedReplicaJudgesAnotherValueLikeTheOthers(t *testing.T) {
	const second = 1000
	for name, c := range map[string]struct {
		before, after []int64 // timestamps of samples that all replicas receive, relative to the missed sample
		restart       bool
		offered       apitest.Sample // sample written after the repair; the missed samples have value 5 at times -1s and 0
		want          tsdb.Outcome
	}{
		"the series is in the head":     {before: []int64{-15 * second}, offered: apitest.Sample{V: 9}, want: tsdb.Conflict},
		"the series is new to the head": {offered: apitest.Sample{V: 9}, want: tsdb.Conflict},
		"after a restart":               {before: []int64{-15 * second}, restart: true, offered: apitest.Sample{V: 9}, want: tsdb.Conflict},
		"the same value":                {offered: apitest.Sample{V: 5}, want: tsdb.Stored},
		"an older fetched sample":       {offered: apitest.Sample{T: -second, V: 9}, want: tsdb.Stored},
		"the head has a newer sample":   {after: []int64{15 * second}, offered: apitest.Sample{V: 9}, want: tsdb.Stored},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3)
				at, n3 := time.Now().Add(-10*time.Minute), b.nodes[2]
				sample := func(offset int64, v float64) apitest.Series {
					return apitest.Series{Labels: labels.FromStrings("__name__", "m"), Samples: []apitest.Sample{{T: at.UnixMilli() + offset, V: v}}}
				}
				write := func(to []*testNode, offsets ...int64) {
					for _, offset := range offsets {
						for _, p := range to {
							p.Write(b.key, sample(offset, 5))
						}
					}
				}
				write(b.nodes, c.before...)
				write(b.nodes[:2], -second, 0)
				b.missing("n1", "n3", at.Add(-time.Minute), 2)
				require.NoError(t, n3.healer.round(t.Context()))
				write(b.nodes, c.after...)
				if c.restart {
					dir := filepath.Dir(n3.DB.Path(b.key))
					require.NoError(t, n3.DB.Close())
					n3.Node = b.Start("n3", tsdb.Config{Dir: dir})
				}
				for _, p := range b.nodes {
					require.Equal(t, []tsdb.Outcome{c.want}, p.Append(b.key, sample(c.offered.T, c.offered.V)), p.Name)
				}
			})
		})
	}
}
