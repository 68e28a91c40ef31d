package prom

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/diff"
)

// healingData is a store that refetches its lost samples from another member and stops reporting
// the loss, right after a read has opened the tenant.
type healingData struct {
	*member
	from *member
}

func (d healingData) ChunkQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := d.member.ChunkQuerier(key, mint, maxt)
	if len(d.DB.Gaps().All()) > 0 {
		d.heal(key, diff.NewMinutes([]int64{base.Unix()/60 - 1, base.Unix() / 60}))
	}
	return q, err
}

func (d healingData) heal(key tsdb.Key, in diff.Minutes) {
	t := d.cluster.t
	mint, maxt := in.Range()
	ours, err := d.DB.ChunkQuerier(key, mint, maxt)
	require.NoError(t, err)
	defer ours.Close()
	theirs, err := d.from.DB.ChunkQuerier(key, mint, maxt)
	require.NoError(t, err)
	defer theirs.Close()
	missing := diff.NewMissing(diff.Series(t.Context(), ours, in), diff.Series(t.Context(), theirs, in), in, dedup.MergeChunks)
	require.NoError(t, d.DB.AddBlock(key, func(dir string) (promtsdb.BlockMeta, error) {
		meta, _, err := missing.WriteBlock(t.Context(), dir)
		return meta, err
	}))
	for _, g := range d.DB.Gaps().All() {
		require.NoError(t, d.DB.Gaps().Fill(g, nil, d.DB.Gaps().Added()))
	}
}

// n1 and n3 acknowledged a sample that n1 has lost. While n2 runs a query, n1 refetches the sample
// from n3, and n3 then stops.
func TestAGapThatEndsDuringAReadCountsForIt(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		key := b.AddTenant("a")
		n1, n2, n3 := b.members[0], b.members[1], b.members[2]
		b.write(key, labels.FromStrings("__name__", "other"), sample{ms(time.Hour), 1})
		n3.write(key, labels.FromStrings("__name__", "m"), sample{ms(30 * time.Second), 7})
		require.NoError(t, n1.DB.Gaps().Declare(base.Add(-time.Minute), base))
		n3.Stop()
		n2.query("a", "m").requireIncomplete(t)
		n1.serve(read.NewReader(n1.ID, n1.see, healingData{n1, n3}, nil))
		if r := n2.query("a", "m"); r.complete {
			require.Contains(t, string(r.Data), `"7"`, "the answer is called complete")
		}
		require.Contains(t, n2.query("a", "m").requireComplete(t), `"7"`)
	})
}
