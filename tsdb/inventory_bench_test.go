package tsdb

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// BenchmarkInventory measures the checks for missing files for one of 10,000 tenants, which has
// 15 days of blocks.
func BenchmarkInventory(b *testing.B) {
	db := openDB(b)
	t := db.all()[0]
	for n := range int64(180) {
		span := blockSpan{ulid.Make(), n, n + 1}
		dir := t.archive.path(span)
		meta := fmt.Appendf(nil, `{"ulid":"%s","minTime":%d,"maxTime":%d,"version":1}`, span.id, span.mint, span.maxt)
		require.NoError(b, errors.Join(
			os.MkdirAll(filepath.Join(dir, blockdir.ChunksName), 0o700),
			os.WriteFile(filepath.Join(dir, blockdir.ChunksName, "000001"), nil, 0o600),
			os.WriteFile(filepath.Join(dir, blockdir.IndexName), nil, 0o600),
			os.WriteFile(filepath.Join(dir, blockdir.MetaName), meta, 0o600),
		))
	}
	require.True(b, t.files.checkAtStart())
	b.Run("start", func(b *testing.B) {
		for b.Loop() {
			v := newInventory(t)
			require.NoError(b, errors.Join(v.load(), v.checkBlocks(blocksAtStart/10_000, true), v.save()))
		}
	})
	b.Run("round", func(b *testing.B) {
		for b.Loop() {
			require.NoError(b, t.files.check(1))
		}
	})
	active := engineOf(b, openDB(b)).owner.Load()
	b.Run("round with a head and no blocks", func(b *testing.B) {
		for b.Loop() {
			require.NoError(b, active.files.check(1))
		}
	})
	require.Empty(b, db.Gaps().All())
}
