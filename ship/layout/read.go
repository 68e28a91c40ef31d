package layout

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/catalogue"
)

// ReadMetaOrNone is like catalogue.ReadMeta, but a missing or corrupt meta.json is not an error.
func ReadMetaOrNone(ctx context.Context, b objstore.Bucket, id ulid.ULID, names catalogue.Labels) (catalogue.Meta, error) {
	m, err := catalogue.ReadMeta(ctx, b, id, names)
	if errors.Is(err, catalogue.ErrNoMeta) || errors.Is(err, catalogue.ErrBadMeta) {
		return m, nil
	}
	return m, err
}

// ConfirmAbsent returns an error unless a listing of a block agrees with a 404 for one of its files.
func ConfirmAbsent(ctx context.Context, b objstore.Bucket, id ulid.ULID, file string) error {
	names, err := FilesOf(ctx, b, id)
	switch {
	case err != nil:
		return err
	case len(names) == 0: // the block is gone, or the response was a proxy's page
		return ErrRelist
	case slices.Contains(names, path.Join(id.String(), file)):
		return fmt.Errorf("%s is listed, but %w", file, ErrWithheld)
	}
	return nil
}
