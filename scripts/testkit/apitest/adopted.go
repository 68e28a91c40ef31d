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

// WriteAdopted writes a sealed store into the adopted/ directory, as older releases did for the
// blocks of a removed node. The blocks are copied and added to the seal's first tenant.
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
