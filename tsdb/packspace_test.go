package tsdb

import (
	"path/filepath"
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
)

// unfinishedBytes returns the size of the outputs that are being written.
func (b mergeBed) unfinishedBytes() (bytes int64) {
	dirs, _ := filepath.Glob(filepath.Join(b.cfg.Dir, acme.String(), ArchiveName, "*.gone"))
	for _, dir := range dirs {
		bytes += 1 + bytesBelow(dir)
	}
	return bytes
}

func TestTheOutputOfPackingCausesNoDrop(t *testing.T) {
	b := newMergeBed(t)
	cfg, free := &b.DB.cfg, int64(0)
	cfg.MinFree, cfg.MayPack = 1<<20, func() bool { return true }
	cfg.Bucket = &fakeBucket{uploaded: func(Key, ulid.ULID) bool { return true }, inherited: func(ulid.ULID) {}}
	cfg.Limits.FakeFree = func(string) (int64, bool) { return free - b.unfinishedBytes(), true }
	b.tenant().measureDisk()
	free = -b.DB.Space().Spare() // as after any drop
	require.Empty(t, b.DB.Space().Plan(false))

	var planned []Drop
	b.atStep(stepWritten, func() { planned = b.DB.Space().Plan(false) })
	b.DB.MergeBlocks(t.Context())
	require.Empty(t, planned)
}

func TestPackingStopsOnceItsOutputMakesTheNodeRefuseWrites(t *testing.T) {
	b := newMergeBed(t)
	cfg := &b.DB.cfg
	cfg.MinFree, cfg.MayPack = 1<<20, func() bool { return true }
	cfg.Limits.FakeFree = func(string) (int64, bool) {
		if b.unfinishedBytes() > 0 { // the chunks shrink less than expected
			return cfg.MinFree * 3 / 4, true
		}
		return cfg.MinFree * 5 / 4, true
	}
	var refusal error
	b.atStep(stepWritten, func() { refusal = cfg.checkDisk(cfg.Dir, cfg.MinFree) })
	b.DB.MergeBlocks(t.Context())
	require.NoError(t, refusal, "the whole output was written")
}
