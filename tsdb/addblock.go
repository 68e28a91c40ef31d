package tsdb

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// addedSpace is the free disk space, in bytes, that AddBlock requires. A block's chunk files are
// preallocated at their full size.
const addedSpace = 2 * blockSegment

// AddBlock adds a block of samples from another node to the tenant's archive. The TSDB does not see
// the archive, so the head and the WAL are unchanged. The callback writes all files except
// meta.json into an empty directory and returns the block's metadata. A block without samples is
// discarded.
//
// Until the block is complete, its directory name marks it for removal, so that the next start
// deletes it after a crash.
func (d *DB) AddBlock(key Key, write func(dir string) (promtsdb.BlockMeta, error)) error {
	t, err := d.findAny(key)
	if err != nil {
		return fmt.Errorf("add a block: %w", err)
	}
	if !d.cfg.mayArchive() {
		return fmt.Errorf("add a block to %s: older releases in the cluster cannot read archived blocks: %w", key, ErrNotReady)
	}
	if err := d.cfg.probeDisk(t.dir, max(d.cfg.MinFree, 0)+addedSpace); err != nil {
		return err
	}
	if err := t.archive.load(); err != nil {
		return err
	}
	id := ulid.Make()
	dir := filepath.Join(t.archive.dir, id.String()+".new"+durable.RemovedSuffix)
	meta, err := blockdir.Write(dir, id, write)
	if err == nil && meta.Stats.NumSamples > 0 {
		err = t.archive.fetched.addBlock(dir, spanOf(meta), d.cfg.oldestInHead())
	}
	if err == nil && meta.Stats.NumSamples > 0 {
		err = errors.Join(t.archive.add(dir, spanOf(meta)), durable.Sync(t.archive.dir), t.files.addBlock(spanOf(meta)))
	}
	if err = errors.Join(err, os.RemoveAll(dir)); err != nil {
		return fmt.Errorf("add a block to %s: %w", key, err)
	}
	return nil
}
