package packing

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// archive reads the blocks of the old day in a tenant's directory.
type archive struct {
	tenantDir string
	day       *oldDay
}

func findArchive(n *fleet.Node, day *oldDay) (archive, error) {
	dirs := glob(n.Dir, "tenants", tenant+".*")
	if len(dirs) != 1 {
		return archive{}, fmt.Errorf("%s has %d directories of tenant %s: see %s", n.Name, len(dirs), tenant, n.LogFile())
	}
	return archive{tenantDir: dirs[0], day: day}, nil
}

func glob(pattern ...string) []string {
	paths, _ := filepath.Glob(filepath.Join(pattern...)) // the patterns are valid
	return paths
}

func (a archive) dir() string { return filepath.Join(a.tenantDir, tsdb.ArchiveName) }

type blockTotals struct {
	blocks, packed int
	samples        uint64
	chunkBytes     int64
}

func (a archive) measure() (sum blockTotals, _ error) {
	blocks, err := tsdb.BlocksWithin(a.tenantDir, a.day.begin.UnixMilli(), a.day.end.UnixMilli()-1)
	for _, b := range blocks {
		sum.blocks++
		sum.samples += b.Stats.NumSamples
		sum.chunkBytes += chunkBytes(b.Dir)
		if blockdir.IsPacked(b.Dir) {
			sum.packed++
		}
	}
	return sum, err
}

// unfinished returns the directories of the blocks that are being written or removed.
func (a archive) unfinished() []string { return glob(a.dir(), "*"+durable.RemovedSuffix) }

// unfinishedBytes returns the size of the chunks in unfinished packed blocks.
func (a archive) unfinishedBytes() (bytes int64) {
	for _, dir := range a.unfinished() {
		if blockdir.IsPacked(dir) {
			bytes += chunkBytes(dir)
		}
	}
	return bytes
}

func chunkBytes(block string) (bytes int64) {
	for _, path := range glob(block, blockdir.ChunksName, "*") {
		if info, err := os.Stat(path); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}
