package tsdb

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

func TestTrimmingOnAFullBtrfsDiskKeepsTheChunks(t *testing.T) {
	testkit.Long(t)
	disk := mountBtrfs(t)
	dir, content := filepath.Join(disk, "block"), make([]byte, 8<<20)
	_, _ = rand.Read(content)
	file := filepath.Join(dir, blockdir.ChunksName, "000001")
	require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
	require.NoError(t, os.WriteFile(file, content, 0o600))
	filler, err := os.Create(filepath.Join(disk, "filler"))
	require.NoError(t, err)
	defer filler.Close()
	for size, step := int64(0), int64(1<<30); step >= 1<<20; {
		if unix.Fallocate(int(filler.Fd()), 0, size, step) == nil {
			size += step
		} else {
			step /= 4
		}
	}
	before, err := os.Stat(file)
	require.NoError(t, err)
	require.NoError(t, blockdir.TrimChunks(dir, dir+unfinishedSuffix))
	after, err := os.Stat(file)
	require.NoError(t, err)
	require.True(t, os.SameFile(before, after), "the disk had room for a copy")
	got, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, content, got)
	require.NoDirExists(t, dir+unfinishedSuffix)
}

func TestAChunkCopyThatACrashHasLeftIsRemoved(t *testing.T) {
	b := newErasureBed(t)
	b.scrape(0, leakedSeries)
	b.nextWindow()
	blocks, err := BlocksIn(b.DB.Path(acme))
	require.NoError(t, err)
	scratch := filepath.Join(b.DB.Path(acme), blocks[0].ULID.String()+unfinishedSuffix)
	closeDB(t, b.DB)
	require.NoError(t, os.Mkdir(scratch, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(scratch, "000001"), []byte(leaked), 0o600))
	b.open(b.cfg)
	b.deleteLeak()
	for windows := 0; b.erase() != nil; windows++ {
		require.Less(t, windows, 10)
		b.nextWindow()
	}
	b.requireErased()
}
