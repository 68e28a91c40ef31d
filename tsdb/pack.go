package tsdb

import (
	"os"
	"path/filepath"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/concat"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// Merges pack their output (package packed), and a block without partners is merged alone.

// packingGain is the factor by which packing is expected to shrink chunks. It stops if it needs more than the disk has.
const packingGain = 4

// packedMark starts the random part of a packed output's ID, so that a start need not read each meta.json to find the plain
// blocks. Nothing else relies on it.
const packedMark, idTimeBytes = "pack", 6

func withPackedMark(id ulid.ULID) ulid.ULID {
	copy(id[idTimeBytes:], packedMark)
	return id
}

func (c *Config) mayPack() bool { return c.MayPack != nil && c.MayPack() }

// needsPacking reports whether a block is old enough, and not known to be packed.
func (c *Config) needsPacking(b blockSpan) bool {
	return b.id != withPackedMark(b.id) && b.maxt <= c.Now().Add(-c.Merges.Age).UnixMilli() && c.mayPack()
}

// checkPacking is like checkMerge for one plain block. Packing it soon frees space, so it may use all the space that writes
// leave, and half of their reserve once they are refused. The caller keeps its files from causing a drop.
func (t *tenant) checkPacking(bytes int64) error {
	if t.isGone() {
		return ErrMergeDeferred
	}
	c := &t.d.cfg
	reserve := max(c.MinFree, 0)
	if c.checkDisk(c.Dir, reserve) != nil {
		reserve /= 2
	}
	if c.checkDisk(c.Dir, reserve+bytes) != nil {
		return errMergeSpace
	}
	return nil
}

// packAdded replaces an old block that AddBlock has written with a packed one, so that a node can receive more samples than
// its disk holds plain. It returns the block to archive, which stays plain after a failure.
func (d *DB) packAdded(dir string, meta promtsdb.BlockMeta) (string, promtsdb.BlockMeta) {
	if !d.cfg.needsPacking(spanOf(meta)) {
		return dir, meta
	}
	in, err := concat.Read(dir)
	if err != nil || concat.PlanPacking([]concat.Input{in}, d.cfg.mergeLimits()) == nil {
		return dir, meta
	}
	to := filepath.Join(filepath.Dir(dir), withPackedMark(meta.ULID).String()+".new"+durable.RemovedSuffix)
	packedMeta, err := in.Rewrite(d.ctx, concat.Output{Dir: to, IsPacked: true, Proceed: func() error { return nil }})
	if err != nil {
		d.cfg.Log.Debug("failed to pack an added block, which a merge will try again", "block", meta.ULID.String(), "err", err)
		_ = os.RemoveAll(to) // the next start tries again
		return dir, meta
	}
	_ = os.RemoveAll(dir) // likewise
	d.met.countPacked(packedMeta)
	return to, packedMeta
}

func (m *metrics) countPacked(meta promtsdb.BlockMeta) {
	sizes, _ := blockdir.PackedSizes(meta)
	m.packedBytes.Add(float64(sizes.Plain))
	m.unpackedBytes.Add(float64(sizes.Unpacked))
}
