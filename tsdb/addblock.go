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

// addedSpace is free disk space that a block needs which is added; its chunk files are
// allocated completely.
const addedSpace = 2 * blockSegment

// AddBlock puts a block with samples from elsewhere among the tenant's archived ones, where the
// TSDB does not see it: neither the head nor the log changes. write writes its files into an
// empty directory, but for meta.json, of which it returns what it knows. Without samples there is
// no block.
//
// Until the block is complete it has the name of one that is being removed, so that after a crash
// the next start removes it.
func (d *DB) AddBlock(key Key, write func(dir string) (promtsdb.BlockMeta, error)) error {
	t, err := d.findAny(key)
	if err != nil {
		return fmt.Errorf("add a block: %w", err)
	}
	if !d.cfg.mayArchive() {
		return fmt.Errorf("add a block to %s: older releases would not find it: %w", key, ErrNotReady)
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
