package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func TestUnpackWritesBlocksThatPrometheusOpens(t *testing.T) {
	from, to, id := t.TempDir(), filepath.Join(t.TempDir(), "plain"), ulid.ULID{1}
	block := filepath.Join(from, "archive", id.String()+".0.1")
	unpack := func(to string) (code int, output string) {
		var out bytes.Buffer
		code = Run(t.Context(), []string{"muster", "tenant", "unpack", from, to}, &out, &out)
		return code, out.String()
	}
	code, output := unpack(to)
	require.Equal(t, exitFailed, code)
	require.Contains(t, output, "has no blocks")

	require.NoError(t, os.CopyFS(block, os.DirFS("../../../tsdb/packed/testdata/packed-1")))
	code, output = unpack(filepath.Join(from, "plain"))
	require.Equal(t, exitFailed, code)
	require.Contains(t, output, "is within")

	for _, want := range []string{"1 plain block, of which 1 are new", "of which 0 are new"} {
		code, output = unpack(to)
		require.Zero(t, code, output)
		require.Contains(t, output, want)
	}
	plain, err := promtsdb.OpenBlock(nil, filepath.Join(to, id.String()), nil, nil)
	require.NoError(t, err)
	require.NoError(t, plain.Close())
	original, err := blockdir.Read(block, id)
	require.NoError(t, err)
	require.Equal(t, original.Stats, plain.Meta().Stats)
	_, isPacked := blockdir.PackedSizes(plain.Meta())
	require.False(t, isPacked)

	merged := filepath.Join(from, "archive", ulid.ULID{2}.String()+".0.1")
	require.NoError(t, os.Rename(block, merged))
	setID := func(dir string, old, id ulid.ULID) {
		meta, err := os.ReadFile(filepath.Join(dir, blockdir.MetaName))
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(dir, blockdir.MetaName), bytes.ReplaceAll(meta, []byte(old.String()), []byte(id.String())), 0o600))
	}
	setID(merged, id, ulid.ULID{2})
	code, output = unpack(to)
	require.Equal(t, exitFailed, code, output)
	require.Contains(t, output, "1 block that the source does not have: "+id.String())
	require.DirExists(t, filepath.Join(to, id.String()))
	require.NoDirExists(t, filepath.Join(to, ulid.ULID{2}.String()))
	setID(merged, ulid.ULID{2}, id)
	require.NoError(t, os.Rename(merged, block))

	require.NoError(t, os.WriteFile(filepath.Join(to, "notes.txt"), nil, 0o600))
	require.NoError(t, os.Truncate(filepath.Join(to, id.String(), "chunks", "000001"), 100))
	code, output = unpack(to)
	require.Equal(t, exitFailed, code)
	require.Contains(t, output, "remove it and repeat the command")
}
