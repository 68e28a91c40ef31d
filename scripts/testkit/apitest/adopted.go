package apitest

import (
	"encoding/hex"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Adopted is one tenant of a departed node's store, as releases before 0.4.0 kept it on a custodian.
type Adopted struct {
	Store []byte
	// Custody is the revision at which the node became the custodian.
	Custody uint64
	Key     tsdb.Key
	Blocks  []blockdir.Block
	// Gaps are the tenant's gaps, and Fetching the gaps of an unfinished rebuild.
	Gaps, Fetching []tsdb.Gap
}

// Write copies the store into the directory adopted/ at dir, and returns the store's directory.
func (a Adopted) Write(t testing.TB, dir string) string {
	t.Helper()
	dir = filepath.Join(dir, hex.EncodeToString(a.Store))
	require.NoError(t, os.MkdirAll(dir, 0o700))
	var blocks []map[string]any
	for _, b := range a.Blocks {
		require.NoError(t, os.CopyFS(filepath.Join(dir, a.Key.String(), b.ULID.String()), os.DirFS(b.Dir)))
		blocks = append(blocks, map[string]any{"ulid": b.ULID, "mint": b.MinTime, "maxt": b.MaxTime})
	}
	tenant := map[string]any{"tenant": a.Key.Tenant, "incarnation": a.Key.Incarnation, "blocks": blocks, "gaps": a.Gaps}
	seal := map[string]any{"custody": a.Custody, "fetching": a.Fetching, "tenants": []any{tenant}}
	require.NoError(t, durable.WriteJSON(filepath.Join(dir, "seal.json"), seal))
	return dir
}
