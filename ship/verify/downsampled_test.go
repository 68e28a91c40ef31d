package verify

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/shiptest"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func TestCheckReadsTheChecksumsOfDownsampledChunks(t *testing.T) {
	root := t.TempDir()
	id := shiptest.WriteBlock(t, root, 0, 1)
	dir := filepath.Join(root, id.String())
	name := filepath.Join(dir, blockdir.ChunksName, "000001")
	data, err := os.ReadFile(name)
	require.NoError(t, err)
	check := func() error {
		require.NoError(t, os.WriteFile(name, data, 0o600))
		_, err := blockdir.Check(t.Context(), dir, id)
		return err
	}
	size, n := binary.Uvarint(data[chunks.SegmentHeaderSize:])
	record := data[chunks.SegmentHeaderSize+n:]
	record[0] = 0xff
	require.ErrorIs(t, check(), blockdir.ErrDamaged)
	binary.BigEndian.PutUint32(record[1+size:], blockdir.Checksum(record[:1+size]))
	require.NoError(t, check())
}
