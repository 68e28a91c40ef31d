package export

import (
	"os"
	"path/filepath"
	"testing"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
)

func TestADamagedBlockOfPrometheusExcusesNoLoss(t *testing.T) {
	b := newBackup(t)
	b.write("m", 10, 4, 1)
	b.requireComplete()
	own := b.blocks()
	compactor, err := promtsdb.NewLeveledCompactor(t.Context(), nil, nil, []int64{2 * hour}, nil, nil)
	require.NoError(t, err)
	compacted, err := compactor.Compact(b.dir, own, nil)
	require.NoError(t, err)
	for _, dir := range own {
		require.NoError(t, os.RemoveAll(dir))
	}
	b.Delete("__name__", "m", 0, b.now)
	require.NoError(t, damages["no chunks"](filepath.Join(b.dir, compacted[0].String())))
	got, err := b.try(t.Context())
	require.NoError(t, err)
	require.Len(t, got.Lost, len(own))
}
