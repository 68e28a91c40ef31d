package layout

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
)

var (
	// ErrUnreadable indicates that a block in the bucket is damaged or lacks a file.
	ErrUnreadable  = errors.New("unreadable")
	errMissingFile = fmt.Errorf("%w: a file is missing", ErrUnreadable)
	// ErrWithheld indicates that the bucket has an object, which may be intact, but does not return it.
	ErrWithheld = errors.New("not readable in the bucket")
	errDownload = errors.New("the download has failed")
)

// NoteFailure makes a block a suspect if an error concerns its objects.
func NoteFailure(rechecks *recheck.Checker, b *catalogue.Block, err error) {
	if errors.Is(err, ErrUnreadable) || errors.Is(err, ErrWithheld) || errors.Is(err, errDownload) {
		rechecks.NoteDownload(b)
	}
}

// Download is the local copy of a block in the bucket. Its files are fetched when they are needed.
type Download struct {
	catalogue.Block
	Bucket objstore.Bucket
	Limits RewriteLimits
	Dir    string
	Meta   Meta
	Filter DeletionFilter
}

// Remove deletes the local copy.
func (d *Download) Remove() { _ = os.RemoveAll(d.Dir) }

// fetchedBytes returns the size of the index and chunk files that are on the disk.
func (d *Download) fetchedBytes() int64 {
	bytes := ChunkBytes(blockdir.Block{Dir: d.Dir})
	if info, err := os.Stat(filepath.Join(d.Dir, IndexName)); err == nil {
		bytes += info.Size()
	}
	return bytes
}

func (d *Download) fetch(ctx context.Context, name string) error {
	to := filepath.Join(d.Dir, name)
	if _, err := os.Stat(to); err == nil {
		return nil
	}
	if err := os.MkdirAll(filepath.Join(d.Dir, ChunksName), 0o700); err != nil {
		return err
	}
	object := path.Join(d.ID.String(), name)
	err := d.Limits.checkObject(ctx, d.Bucket, object)
	if err == nil {
		err = bucket.Download(ctx, d.Bucket, object, to)
	}
	if err == nil {
		return nil
	}
	switch {
	case d.Bucket.IsObjNotFoundErr(err):
		err = errMissingFile
	case bucket.IsUnreadable(err):
		err = fmt.Errorf("%w: %w", ErrWithheld, err)
	case !errors.Is(err, ErrTooLarge):
		err = fmt.Errorf("%w: %w", errDownload, err)
	}
	return fmt.Errorf("%w (%s)", err, name)
}

// fetchIndex fetches the index and, if the listing found a valid one, meta.json.
func (d *Download) fetchIndex(ctx context.Context) error {
	if err := d.fetch(ctx, IndexName); err != nil || d.Sources == 0 {
		return err
	}
	if err := d.fetch(ctx, MetaName); err != nil {
		return err
	}
	if err := d.readMeta(); err != nil {
		return fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	d.Filter.extra = labels.NewBuilder(labels.FromMap(d.Meta.Thanos.Labels)).Del(d.Filter.Names...).Labels()
	return nil
}

// readMeta reads the fetched meta.json. It verifies the checksum, because the file may have changed since the listing.
func (d *Download) readMeta() error {
	err := ReadMetaFile(d.Dir, &d.Meta)
	if err == nil && d.Meta.ULID != d.ID {
		return fmt.Errorf("%w: it belongs to block %s", catalogue.ErrBadMeta, d.Meta.ULID)
	}
	return err
}

// FetchAll fetches the whole block and verifies its checksums.
func (d *Download) FetchAll(ctx context.Context) error {
	if err := d.fetchIndex(ctx); err != nil {
		return err
	}
	if err := d.Limits.EnsureSpace(ctx, d.Bytes-d.fetchedBytes()); err != nil {
		return err
	}
	var names []string
	err := d.Bucket.Iter(ctx, path.Join(d.ID.String(), ChunksName)+objstore.DirDelim, func(name string) error {
		names = append(names, path.Join(ChunksName, path.Base(name)))
		return nil
	})
	if err == nil {
		err = Each(ctx, names, d.fetch)
	}
	if err == nil {
		_, err = blockdir.Check(ctx, d.Dir, d.ID)
	}
	if errors.Is(err, blockdir.ErrDamaged) {
		return fmt.Errorf("%w: %s", ErrUnreadable, blockdir.CauseOf(err))
	}
	return err
}

// Search finds the block's remains. It fetches the chunks only if the index is not enough.
func (d *Download) Search(ctx context.Context) (Remains, error) {
	if err := d.fetchIndex(ctx); errors.Is(err, errMissingFile) && d.Sources == 0 {
		return Remains{}, ConfirmAbsent(ctx, d.Bucket, d.ID, IndexName) // only the index has labels
	} else if err != nil {
		return Remains{}, err
	}
	if err := d.Limits.checkHeap(ctx, d); err != nil {
		return Remains{}, err
	}
	found, err := d.Filter.Search(ctx, d.Dir, false)
	if err == nil && found.guessed && d.Sources > 0 && d.Resolution == 0 {
		if err := d.FetchAll(ctx); err != nil {
			return found, err
		}
		found, err = d.Filter.Search(ctx, d.Dir, true)
	}
	if err != nil {
		err = fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	return found, err
}
