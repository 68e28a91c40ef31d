package layout

import (
	"context"
	"path"
	"strings"

	"github.com/oklog/ulid/v2"
	"github.com/thanos-io/objstore"
)

// IsFile reports whether a name in a recursive listing is a file. Some object stores also list the directories
// of a block, with or without a final slash.
func IsFile(name string) bool {
	return strings.Contains(name, objstore.DirDelim) && !strings.HasSuffix(name, objstore.DirDelim) && path.Base(name) != ChunksName
}

// EachFile calls f for all files below a directory. A listed directory proves nothing: a bucket with versioning
// may list it long after its last object was deleted.
func EachFile(ctx context.Context, b objstore.Bucket, dir string, f func(name string)) error {
	return b.Iter(ctx, dir, func(name string) error {
		if IsFile(name) {
			f(name)
		}
		return nil
	}, objstore.WithRecursiveIter())
}

// BlockOf returns the block to which a listed file or directory belongs, if any.
func BlockOf(name string) (ulid.ULID, bool) {
	dir, _, _ := strings.Cut(name, objstore.DirDelim)
	id, err := ulid.ParseStrict(dir)
	return id, err == nil
}

// DeleteObject deletes an object that may not exist.
func DeleteObject(ctx context.Context, b objstore.Bucket, name string) error {
	err := b.Delete(ctx, name)
	if err != nil && b.IsObjNotFoundErr(err) {
		return nil
	}
	return err
}

// FilesOf returns the names of a block's objects.
func FilesOf(ctx context.Context, b objstore.Bucket, id ulid.ULID) (names []string, err error) {
	err = EachFile(ctx, b, id.String()+objstore.DirDelim, func(name string) { names = append(names, name) })
	return names, err
}
