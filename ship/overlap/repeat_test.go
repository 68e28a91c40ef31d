package overlap

import (
	"bytes"
	"encoding/json"
	"io"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/importer"
)

var pairHA = HA{ReplicaLabel: "replica", ClusterLabels: []string{"cluster"}, Omitted: true}

// importPair imports like the command, and adds the uploaded keys to present.
func importPair(t *testing.T, present map[string][2]int64, blocks ...importer.ImportBlock) (sent uint64, keys []string) {
	var have, missing []importer.ImportBlock
	for _, b := range blocks {
		b.Present = present
		if b.IsIn(present) {
			have = append(have, b)
		} else {
			missing = append(missing, b)
		}
	}
	p := Pair{HA: pairHA, Tenant: emptyTenant{}}
	p.Prepare(have, missing)
	for _, b := range missing {
		n, err := p.Send(t.Context(), b, func(r io.Reader) error {
			all, err := io.ReadAll(r)
			var header struct{ Key string }
			require.NoError(t, json.NewDecoder(bytes.NewReader(all)).Decode(&header))
			present[header.Key] = [2]int64{b.MinTime, b.MaxTime}
			keys = append(keys, header.Key)
			return err
		})
		require.NoError(t, err)
		sent += n
	}
	return sent, keys
}

func TestAPairIsCompleteAgainAfterOneServerWasUndoneOrErased(t *testing.T) {
	for name, from := range map[string]int{"both servers again": 0, "only the second server": 1} {
		t.Run(name, func(t *testing.T) {
			blocks := find(t, t.TempDir(), "replica=",
				block("cluster=eu replica=a", "", scrapes(0, 20, 0, 1), scrapes(1800, 30, 0, 1)),
				block("cluster=eu replica=b", "", scrapes(20, 60, 0, 1)))
			present := map[string][2]int64{}
			_, first := importPair(t, present, blocks[0])
			filled, _ := importPair(t, present, blocks...)
			require.EqualValues(t, 10, filled)
			present[first[0]] = [2]int64{} // see Importer.Present
			again, _ := importPair(t, present, blocks[from:]...)
			require.GreaterOrEqual(t, int(filled+again), 60)
		})
	}
}

func TestBlocksWithTombstonesAreCompared(t *testing.T) {
	dir := t.TempDir()
	long := find(t, dir, "", block("cluster=eu", "i=1,i=2", scrapes(0, 120, 0, 1)))
	b, err := promtsdb.OpenBlock(nil, long[0].Dir, nil, nil)
	require.NoError(t, err)
	require.NoError(t, b.Delete(t.Context(), 3000_000, 6000_000, labels.MustNewMatcher(labels.MatchEqual, "i", "1")))
	require.NoError(t, b.Close())
	blocks := find(t, dir, "cluster=eu", block("", "i=1", scrapes(1800, 30, 30, 1)))
	t.Run("comparison", func(t *testing.T) {
		require.NotPanics(t, func() { check(t, HA{}, blocks) })
	})
	t.Run("pair", func(t *testing.T) {
		require.NotPanics(t, func() { importPair(t, map[string][2]int64{}, blocks...) })
	})
	t.Run("one block with limits", func(t *testing.T) {
		blocks[0].Limit(1800_000, 3600_000)
		require.NotPanics(t, func() { check(t, HA{}, blocks[:1]) })
		require.NotPanics(t, func() { importPair(t, map[string][2]int64{}, blocks[0]) })
	})
}
