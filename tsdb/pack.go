package tsdb

import (
	"math"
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

// warnOfLargeIndexes logs each block that only the heap limit keeps from being packed.
func (t *tenant) warnOfLargeIndexes(inputs []concat.Input, limits concat.Limits) {
	for _, group := range concat.PlanPacking(inputs, concat.Limits{HeapBytes: math.MaxInt64}) {
		if in := group[0]; in.HeapBytes > limits.HeapBytes {
			t.d.cfg.Log.Warn("block index is too large to pack", "tenant", t.key.Tenant, "block", in.ULID.String(),
				"needed_bytes", in.HeapBytes, "allowed_bytes", limits.HeapBytes, "next", "raise --memory-budget")
		}
	}
}

// packingCheck returns a function like checkMerge for one plain block. Packing it soon frees space, so it may use all the
// space that writes leave, or half of their reserve if they are already refused.
func (t *tenant) packingCheck() func(bytes int64) error {
	c := &t.d.cfg
	reserve := max(c.MinFree, 0)
	if c.checkDisk(c.Dir, reserve) != nil {
		reserve /= 2
	}
	return func(bytes int64) error {
		if t.isGone() {
			return ErrMergeDeferred
		}
		if c.checkDisk(c.Dir, reserve+bytes) != nil {
			return errMergeSpace
		}
		return nil
	}
}

// exemptFromDrops keeps the files for packing some blocks from causing a drop, until the result is called.
func (d *DB) exemptFromDrops(cost concat.Cost) (end func()) {
	const smallFiles = 64 << 10
	bytes := cost.Bytes + 2*cost.IndexBytes + smallFiles
	add := func(bytes int64) {
		d.replacing.Lock()
		defer d.replacing.Unlock()
		d.packingBytes.Add(bytes)
	}
	add(bytes)
	return func() { add(-bytes) }
}

// packAdded replaces an old block that AddBlock has written with a packed one, so that a node can receive more samples than
// its disk holds plain. It returns the block to archive, which stays plain after a failure.
func (d *DB) packAdded(dir string, meta promtsdb.BlockMeta) (string, promtsdb.BlockMeta) {
	if !d.cfg.needsPacking(spanOf(meta)) {
		return dir, meta
	}
	d.packingAdded.Lock()
	defer d.packingAdded.Unlock()
	limits := d.cfg.mergeLimits()
	limits.HeapBytes /= 2 // a merge may be running
	in, err := concat.Read(dir)
	if err != nil || concat.PlanPacking([]concat.Input{in}, limits) == nil {
		return dir, meta
	}
	defer d.exemptFromDrops(in.Cost)()
	hasSpace := func() error { return d.cfg.checkDisk(d.cfg.Dir, max(d.cfg.MinFree, 0)) }
	to := filepath.Join(filepath.Dir(dir), withPackedMark(meta.ULID).String()+".new"+durable.RemovedSuffix)
	packedMeta, err := in.Rewrite(d.ctx, concat.Output{Dir: to, IsPacked: true, Proceed: hasSpace})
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
