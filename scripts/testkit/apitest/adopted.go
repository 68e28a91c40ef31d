package apitest

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// WriteAdopted creates a fixture of the adopted/ directory, in which older releases kept the blocks
// that they took over from a removed node. It copies the given blocks there, and lists them under
// the first tenant of the manifest (seal.json).
func WriteAdopted(t testing.TB, dir string, id adopted.StoreID, seal adopted.Seal, blocks ...blockdir.Block) {
	t.Helper()
	dir = filepath.Join(dir, id.String())
	require.NoError(t, os.MkdirAll(dir, 0o700))
	for _, b := range blocks {
		tenant := &seal.Tenants[0]
		key := tsdb.Key{Tenant: tenant.Tenant, Incarnation: tenant.Incarnation}
		require.NoError(t, os.CopyFS(filepath.Join(dir, key.String(), b.ULID.String()), os.DirFS(b.Dir)))
		tenant.Blocks = append(tenant.Blocks, adopted.SealedBlock{ULID: b.ULID, Mint: b.MinTime, Maxt: b.MaxTime})
	}
	require.NoError(t, durable.WriteJSON(filepath.Join(dir, "seal.json"), seal))
}
