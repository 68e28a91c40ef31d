package verify

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// block is an examined block.
type block struct {
	Result
	meta catalogue.Meta
	// isOther is true if the block belongs to a tenant that is not selected.
	isOther bool
	// lacksMeta is true if the bucket lists neither a meta.json nor a deletion mark for the block.
	lacksMeta bool
}

// examine verifies a block. It repeats the attempt after a fault, which a deletion or a bad response can have caused.
func (r *run) examine(ctx context.Context, id ulid.ULID) (block, error) {
	b, err := r.examineOnce(ctx, id)
	if err == nil && !b.isOther && slices.Contains([]State{Damaged, Incomplete, Unreadable}, b.State) {
		return r.examineOnce(ctx, id)
	}
	return b, err
}

func (r *run) examineOnce(ctx context.Context, id ulid.ULID) (block, error) {
	b := block{Result: Result{ID: id}}
	e, isExpected := r.expected[id]
	if isExpected {
		r.describe(&b, e.Block)
	}
	files, err := layout.FilesOf(ctx, r.Bucket, id)
	if err != nil {
		return b, err
	}
	has := func(name string) bool { return slices.Contains(files, path.Join(id.String(), name)) }
	// Queries still read a block whose mark is unfounded, or comes from a copy of the cluster.
	isMarked := has(layout.DeletionMark) && (!isExpected || e.Mark.ModifiedMs == 0)
	b.lacksMeta = !has(layout.MetaName) && !isMarked && !has(bucket.Unlisted)
	switch {
	case len(files) == 0, isMarked && !has(layout.MetaName):
		b.State = Deleted
		return b, nil
	case b.lacksMeta && r.mayBeUploading(id):
		b.State = Uploading
		return b, nil
	case b.lacksMeta:
		b.State = Incomplete
		b.Detail = catalogue.ErrNoMeta.Error()
		return b, nil
	}
	b.meta, err = catalogue.ReadMeta(ctx, r.Bucket, id, r.Labels)
	if err == nil {
		r.describe(&b, &b.meta.Block)
	}
	if b.isOther || isMarked {
		b.State = Deleted
		return b, ctx.Err()
	}
	if err == nil {
		err = r.check(ctx, b.meta.Block)
	}
	return b, r.classify(ctx, &b, err)
}

func (r *run) describe(b *block, from *catalogue.Block) {
	b.Tenant = from.Tenant
	b.MinTime = from.MinTime
	b.MaxTime = from.MaxTime
	b.isOther = r.isOther(from.Tenant)
}

// check compares the sizes of a block's files with its meta.json, and reads all checksums of a temporary copy.
func (r *run) check(ctx context.Context, b catalogue.Block) error {
	m, err := layout.ReadBack(ctx, r.Bucket, b.ID.String())
	if err != nil {
		return err
	}
	if m.Version != 1 {
		return fmt.Errorf("%w: it has the unknown version %d", catalogue.ErrBadMeta, m.Version)
	}
	err = layout.VerifyFiles(ctx, r.Bucket, m)
	if err != nil {
		return err
	}
	local := layout.Download{Block: b, Bucket: r.Bucket, Dir: filepath.Join(r.Dir, b.ID.String())}
	defer local.Remove()
	return local.FetchAll(ctx)
}

// classify sets a block's state from the error of its check. It returns the errors that do not concern the block.
func (r *run) classify(ctx context.Context, b *block, err error) error {
	switch {
	case ctx.Err() != nil: // an interrupted read can look like any fault
		return ctx.Err()
	case err == nil:
		b.State = Intact
		return nil
	case errors.Is(err, layout.ErrIncomplete):
		b.State = Incomplete
	case errors.Is(err, layout.ErrUnreadable), errors.Is(err, catalogue.ErrBadMeta), isMalformed(err):
		b.State = Damaged
	case errors.Is(err, catalogue.ErrNoMeta), r.isNotFound(err), errors.Is(err, layout.ErrWithheld), bucket.IsUnreadable(err):
		b.State = Unreadable
	default:
		return err
	}
	b.Detail = err.Error()
	for _, prefix := range []string{"read block " + b.ID.String(), layout.ErrIncomplete.Error(), layout.ErrUnreadable.Error()} {
		b.Detail = strings.TrimPrefix(b.Detail, prefix+": ")
	}
	return nil
}

// isMalformed reports whether a field of meta.json has a wrong type.
func isMalformed(err error) bool { return errors.As(err, new(*json.UnmarshalTypeError)) }

// isNotFound unwraps the error, because not all providers do.
func (r *run) isNotFound(err error) bool {
	return err != nil && (r.Bucket.IsObjNotFoundErr(err) || r.isNotFound(errors.Unwrap(err)))
}
