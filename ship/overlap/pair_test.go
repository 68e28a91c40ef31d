package overlap

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestAPairHasOneServerPerTimeWhereverTheImportResumes(t *testing.T) {
	testkit.Long(t)
	const a, b = "cluster=eu replica=a", "cluster=eu replica=b"
	ha := HA{ReplicaLabel: "replica", ClusterLabels: []string{"cluster"}, Omitted: true}
	for name, c := range map[string]struct {
		blocks []testBlock
		sent   []uint64 // a's blocks first
	}{
		"same times":    {[]testBlock{block(b, "", ten), block(a, "", rising)}, []uint64{60, 0}},
		"later":         {[]testBlock{block(a, "", ten), block(b, "", scrapes(50, 60, 0, 1))}, []uint64{60, 0}},
		"earlier":       {[]testBlock{block(a, "", scrapes(50, 60, 0, 1)), block(b, "", ten)}, []uint64{60, 0}},
		"gap":           {[]testBlock{block(a, "", scrapes(0, 20, 0, 1), scrapes(1800, 30, 0, 1)), block(b, "", shifted)}, []uint64{50, 10}},
		"missed scrape": {[]testBlock{block(a, "", scrapes(0, 20, 0, 1), scrapes(1260, 39, 0, 1)), block(b, "", shifted)}, []uint64{59, 1}},
		"boundaries":    {[]testBlock{block(b, "", scrapes(20, 40, 0, 1)), block(b, "", scrapes(2420, 40, 0, 1)), block(a, "", ten)}, []uint64{60, 0, 20}},
		"continued":     {[]testBlock{block(a, "", ten), block(b, "", scrapes(50, 60, 0, 1)), block(b, "", scrapes(3650, 5, 0, 1))}, []uint64{60, 1, 5}},
		"other series":  {[]testBlock{block(a, "i=1", ten), block(b, "i=1,i=2", shifted)}, []uint64{60, 60}},
		"other group":   {[]testBlock{block(a, "", ten), block("cluster=us replica=b", "", shifted)}, []uint64{60, 60}},
	} {
		blocks := find(t, t.TempDir(), "replica=", c.blocks...)
		require.Empty(t, check(t, ha, blocks).Findings, name)
		for done := range blocks {
			p := Pair{HA: ha, Tenant: emptyTenant{}}
			p.Prepare(blocks[:done], blocks[done:])
			var leftOut uint64
			for i := done; i < len(blocks); i++ {
				sent, err := p.Send(t.Context(), blocks[i], discard)
				require.NoError(t, err)
				require.Equal(t, c.sent[i], sent, "%s: block %d after %d", name, i, done)
				leftOut += blocks[i].Stats.NumSamples - sent
			}
			require.Equal(t, leftOut, p.LeftOut, name)
		}
	}
}
