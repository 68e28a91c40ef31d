package ship

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/merge"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/exported"
)

var (
	errUnreadable  = errors.New("unreadable")
	errMissingFile = fmt.Errorf("%w: a file is missing", errUnreadable)
)

// download is the local copy of a block in the bucket. Its files are fetched when they are needed.
type download struct {
	catalogue.Block
	bucket objstore.Bucket
	dir    string
	meta   Meta
	filter deletionFilter
}

func (t *tenantEraser) newDownload(b catalogue.Block) *download {
	filter := deletionFilter{records: t.records, names: exported.NamesOf(t.of.Target.Source().Labels), form: b.Form}
	return &download{Block: b, bucket: t.Bucket, dir: filepath.Join(t.Dir, b.ID.String()), filter: filter}
}

func (d *download) remove() { _ = os.RemoveAll(d.dir) }

func (d *download) fetch(ctx context.Context, name string) error {
	to := filepath.Join(d.dir, name)
	if _, err := os.Stat(to); err == nil {
		return nil
	}
	if err := os.MkdirAll(filepath.Join(d.dir, chunksName), 0o700); err != nil {
		return err
	}
	err := bucket.Download(ctx, d.bucket, path.Join(d.ID.String(), name), to)
	if err == nil {
		return nil
	}
	if d.bucket.IsObjNotFoundErr(err) {
		err = errMissingFile
	}
	return fmt.Errorf("%w (%s)", err, name)
}

// fetchIndex fetches the index and, if the listing found a valid one, meta.json.
func (d *download) fetchIndex(ctx context.Context) error {
	if err := d.fetch(ctx, indexName); err != nil || d.Sources == 0 {
		return err
	}
	if err := d.fetch(ctx, metaName); err != nil {
		return err
	}
	if err := durable.ReadJSON(filepath.Join(d.dir, metaName), &d.meta); err != nil {
		return fmt.Errorf("%w: %w", errUnreadable, err)
	}
	d.filter.extra = labels.NewBuilder(labels.FromMap(d.meta.Thanos.Labels)).Del(d.filter.names...).Labels()
	return nil
}

// fetchAll fetches the whole block and verifies its checksums.
func (d *download) fetchAll(ctx context.Context) error {
	if err := d.fetchIndex(ctx); err != nil {
		return err
	}
	var names []string
	err := d.bucket.Iter(ctx, path.Join(d.ID.String(), chunksName)+objstore.DirDelim, func(name string) error {
		names = append(names, path.Join(chunksName, path.Base(name)))
		return nil
	})
	if err == nil {
		err = each(ctx, names, d.fetch)
	}
	if err == nil {
		_, err = blockdir.Check(ctx, d.dir, d.ID)
	}
	if errors.Is(err, blockdir.ErrDamaged) {
		return fmt.Errorf("%w: %s", errUnreadable, blockdir.CauseOf(err))
	}
	return err
}

// search finds the block's remains. It fetches the chunks only if the index is not enough.
func (d *download) search(ctx context.Context) (remains, error) {
	if err := d.fetchIndex(ctx); errors.Is(err, errMissingFile) && d.Sources == 0 {
		return remains{}, nil // only the index has labels
	} else if err != nil {
		return remains{}, err
	}
	found, err := d.filter.search(ctx, d.dir, false)
	if err == nil && found.guessed && d.Sources > 0 && d.Resolution == 0 {
		if err := d.fetchAll(ctx); err != nil {
			return found, err
		}
		found, err = d.filter.search(ctx, d.dir, true)
	}
	if err != nil {
		err = fmt.Errorf("%w: %w", errUnreadable, err)
	}
	return found, err
}

// copyKept writes the samples that are not deleted as a verified block.
func (d *download) copyKept(ctx context.Context) (merge.Result, error) {
	if err := d.fetchAll(ctx); err != nil {
		return merge.Result{}, err
	}
	out, _, err := copyBlock(ctx, blockCopy{from: d.dir, to: filepath.Join(d.dir, "kept"), id: d.ID, samples: d.meta.Stats.NumSamples, filter: d.filter})
	if errors.As(err, new(*merge.InputError)) {
		err = fmt.Errorf("%w: %w", errUnreadable, err)
	}
	return out, err
}

// metaOfCopy returns the meta.json of a block's copy. The copy keeps the time range, so that it covers the
// original and takes its place in the Compactor's plans.
func (d *download) metaOfCopy(kept blockdir.Block, now time.Time) (Meta, error) {
	m, err := metaOf(kept, catalogue.NewRewriteID(now, d.Form), labels.FromMap(d.meta.Thanos.Labels), now)
	sources := d.meta.Compaction.Sources
	if len(sources) == 0 {
		sources = []ulid.ULID{d.ID}
	}
	m.MinTime, m.MaxTime = d.MinTime, d.MaxTime
	m.Compaction.Level, m.Compaction.Sources = d.meta.Compaction.Level, slices.Concat(sources, m.Compaction.Sources)
	m.Thanos.Source = "compactor" // exempts the block from Thanos' consistency delay
	if d.External {
		m.Thanos.Source = d.meta.Thanos.Source // see Purger.RecordImports
	}
	return m, err
}

// rewrite uploads a copy of a block without its deleted data, unless no sample remains.
func (t *tenantEraser) rewrite(ctx context.Context, b *download) error {
	t.Notef("rewriting %s: %d bytes\n", b.ID, b.Bytes)
	kept, err := b.copyKept(ctx)
	if err == nil {
		err = t.Confirm(ctx, t.of)
	}
	if err != nil || kept.Stats.NumSamples == 0 {
		return err
	}
	time.Sleep(time.Millisecond) // IDs of the same millisecond could collide
	m, err := b.metaOfCopy(kept.Block, time.Now())
	if err != nil {
		return err
	}
	ids, src := []ulid.ULID{m.ULID}, t.of.Target.Source()
	if err := t.inventory.Uploads.Note(ctx, src, nil, ids); err != nil {
		return err
	}
	t.Notef("uploading %s: %d of %d samples remain\n", m.ULID, m.Stats.NumSamples, b.meta.Stats.NumSamples)
	_, err = upload(ctx, t.Bucket, filesIn(kept.Dir), m, func(*Meta) error {
		// With meta.json, the Compactor may retire the original.
		if err := verifyFiles(ctx, t.Bucket, m); err != nil {
			return err
		}
		return t.Confirm(ctx, t.of)
	})
	if err != nil {
		return err
	}
	t.out.Rewritten++
	if err := verify(ctx, t.Bucket, m); err != nil {
		return err
	}
	return t.inventory.Uploads.Note(ctx, src, ids, nil)
}
