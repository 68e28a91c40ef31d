package ship

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/recheck"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/durable"
	"github.com/muster-metrics/muster/tsdb/exported"
)

var (
	errUnreadable  = errors.New("unreadable")
	errMissingFile = fmt.Errorf("%w: a file is missing", errUnreadable)
	// errWithheld indicates that the bucket has an object, which may be intact, but does not return it.
	errWithheld = errors.New("not readable in the bucket")
	errDownload = errors.New("the download has failed")
)

// noteFailure makes a block a suspect if an error concerns its objects.
func noteFailure(rechecks *recheck.Checker, b *catalogue.Block, err error) {
	if errors.Is(err, errUnreadable) || errors.Is(err, errWithheld) || errors.Is(err, errDownload) {
		rechecks.NoteDownload(b)
	}
}

// download is the local copy of a block in the bucket. Its files are fetched when they are needed.
type download struct {
	catalogue.Block
	bucket objstore.Bucket
	limits RewriteLimits
	dir    string
	meta   Meta
	filter deletionFilter
}

func (t *tenantRewriter) newDownload(b catalogue.Block) *download {
	filter := deletionFilter{records: t.records, names: exported.NamesOf(t.of.Target.Source().Labels), form: b.Form}
	return &download{Block: b, bucket: t.Bucket, limits: t.Limits, dir: filepath.Join(t.Dir, b.ID.String()), filter: filter}
}

func (d *download) remove() { _ = os.RemoveAll(d.dir) }

// fetchedBytes returns the size of the index and chunk files that are on the disk.
func (d *download) fetchedBytes() int64 {
	bytes := chunkBytes(blockdir.Block{Dir: d.dir})
	if info, err := os.Stat(filepath.Join(d.dir, indexName)); err == nil {
		bytes += info.Size()
	}
	return bytes
}

func (d *download) fetch(ctx context.Context, name string) error {
	to := filepath.Join(d.dir, name)
	if _, err := os.Stat(to); err == nil {
		return nil
	}
	if err := os.MkdirAll(filepath.Join(d.dir, chunksName), 0o700); err != nil {
		return err
	}
	object := path.Join(d.ID.String(), name)
	err := d.limits.checkObject(ctx, d.bucket, object)
	if err == nil {
		err = bucket.Download(ctx, d.bucket, object, to)
	}
	if err == nil {
		return nil
	}
	switch {
	case d.bucket.IsObjNotFoundErr(err):
		err = errMissingFile
	case bucket.IsUnreadable(err):
		err = fmt.Errorf("%w: %w", errWithheld, err)
	case !errors.Is(err, ErrTooLarge):
		err = fmt.Errorf("%w: %w", errDownload, err)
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
	if err := d.limits.ensureSpace(ctx, d.Bytes-d.fetchedBytes()); err != nil {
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
		return remains{}, confirmAbsent(ctx, d.bucket, d.ID, indexName) // only the index has labels
	} else if err != nil {
		return remains{}, err
	}
	if err := d.limits.checkHeap(ctx, d); err != nil {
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
