package tsdb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/oklog/ulid/v2"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/wlog"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/erase"
)

// inspect returns the change that the block in dir needs. It reads each block once.
func (j *Erasure) inspect(ctx context.Context, dir string) (erase.Need, error) {
	id := blockdir.IDOf(dir)
	if need, known := j.needs[id]; known {
		return need, nil
	}
	if time.Now().After(j.until) || ctx.Err() != nil {
		return 0, WaitBlocks
	}
	need, err := erase.Inspect(ctx, dir, j.set)
	if err != nil {
		return 0, j.blockFailed(dir, fmt.Errorf("inspect block %s: %w", id, err))
	}
	j.needs[id] = need
	return need, nil
}

// blockFailed has the block checked for damage, unless it was just archived or removed.
func (j *Erasure) blockFailed(dir string, err error) error {
	if !exists(dir) {
		return WaitBlocks
	}
	j.t.readFailed(dir)
	return err
}

// rewrite writes the replacement of the block in dir, with the ID erase.ReplacementID, and archives
// it as next. The next start removes its temporary directory after a crash.
func (j *Erasure) rewrite(ctx context.Context, dir string, next blockSpan) error {
	cfg, id := &j.t.d.cfg, blockdir.IDOf(dir)
	segment := cmp.Or(cfg.ChunkFileBytes, blockSegment)
	if time.Now().After(j.until) {
		return WaitBlocks
	}
	// Writing an index needs temporary files of about twice its size.
	if !j.t.d.Space().FitsTemporary(bytesBelow(dir) + 2*bytesBelow(filepath.Join(dir, blockdir.IndexName)) + segment) {
		return WaitSpace
	}
	b, err := blockdir.Read(dir, id)
	if err != nil {
		return j.blockFailed(dir, err)
	}
	blockdir.MarkOriginals(&b.BlockMeta, b.BlockMeta)
	b.ULID = erase.ReplacementID(id)
	tmp := filepath.Join(filepath.Dir(dir), b.ULID.String()+".new"+durable.RemovedSuffix)
	if err := os.RemoveAll(tmp); err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	if err := erase.Rewrite(ctx, dir, tmp, b.BlockMeta, j.set, segment); err != nil {
		return j.blockFailed(dir, err)
	}
	cfg.rewriteStep()
	if !exists(dir) { // the block has expired or was dropped meanwhile
		return WaitBlocks
	}
	if err := j.inheritUpload(id, tmp); err != nil {
		return err
	}
	j.needs[b.ULID] = erase.Keep
	return j.t.archive.add(tmp, next)
}

// inheritUpload marks the replacement in tmp as shipped if the old block is.
func (j *Erasure) inheritUpload(old ulid.ULID, tmp string) error {
	if !j.t.d.cfg.uploaded(j.t.key, old) {
		return nil
	}
	b, err := blockdir.Read(tmp, blockdir.IDOf(tmp))
	if err == nil {
		err = j.t.d.cfg.Bucket.MarkShipped(j.t.key, old, &b.BlockMeta)
	}
	if err != nil {
		return err
	}
	return durable.WriteJSON(filepath.Join(tmp, blockdir.MetaName), b.BlockMeta)
}

// eraseBlock replaces or removes a block if that is necessary. A crash after each step has this effect:
//
//  1. Writing the replacement: the next start removes it.
//  2. Archiving it and adding it to the manifest: queries deduplicate both blocks, and the next attempt
//     continues with step 3.
//  3. Removing the old block from the manifest: the next start lists it again.
//  4. Renaming the old block: the next start removes its files.
func (j *Erasure) eraseBlock(ctx context.Context, id ulid.ULID, folder blockFolder) error {
	t, dir := j.t, filepath.Join(j.t.dir, folder.place, folder.name)
	need, err := j.inspect(ctx, dir)
	switch {
	case err != nil || need == erase.Keep:
		return err
	case t.d.cfg.bucketMayLack(t.key, id): // an upload may be reading the block
		return WaitUpload
	case folder.place != ArchiveName:
		return cmp.Or(j.releaseBlock(id), error(WaitArchive))
	}
	old, listed := t.archive.find(id)
	if !listed {
		return WaitBlocks
	}
	next := (blockSpan{erase.ReplacementID(id), old.mint, old.maxt})
	if need == erase.Replace {
		if _, written := t.archive.find(next.id); !written {
			if err := j.rewrite(ctx, dir, next); err != nil {
				return err
			}
		}
		if err := t.listArchived(next); err != nil {
			return err
		}
	}
	if err := j.countErased(ctx, dir); err != nil {
		return err
	}
	t.archive.awaitOpening()
	defer t.d.cfg.rewriteStep()
	return t.files.expireArchived(func(b blockSpan) bool { return b.id == id })
}

// releaseBlock lets a block be archived even if no newer block follows it, once WAL replay does not depend on it.
func (j *Erasure) releaseBlock(id ulid.ULID) error {
	j.t.ifOpen(func(e *engine) {
		skipped, ok, err := wlog.ReadMinValidTime(filepath.Join(e.dir, walName))
		for _, m := range e.db.BlockMetas() {
			if err == nil && ok && m.ULID == id && fromHead(m) && m.MaxTime <= skipped {
				e.released.Store(&id)
			}
		}
	})
	return j.clearEmptyHead()
}

// eraseAdded removes final deletions from the unfinished block in dir, because its source may not have known them.
// It reports whether the block still has samples.
func (t *tenant) eraseAdded(dir string, meta promtsdb.BlockMeta) (kept bool, err error) {
	set := t.d.cfg.Deletions(t.key).Final().Overlapping(meta.MinTime, meta.MaxTime-1)
	if len(set) == 0 {
		return true, nil
	}
	need, err := erase.Inspect(t.d.ctx, dir, set)
	if err != nil || need != erase.Replace {
		return need == erase.Keep, err
	}
	from := dir + durable.RemovedSuffix
	if err := os.Rename(dir, from); err != nil {
		return false, err
	}
	return true, errors.Join(erase.Rewrite(t.d.ctx, from, dir, meta, set, cmp.Or(t.d.cfg.ChunkFileBytes, blockSegment)), os.RemoveAll(from))
}

func (c *Config) rewriteStep() {
	if c.rewriting != nil {
		c.rewriting()
	}
}
