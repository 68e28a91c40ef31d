package bucket

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/thanos-io/objstore"
)

// Iter implements objstore.Bucket.
func (f *folder) Iter(ctx context.Context, dir string, visit func(string) error, opts ...objstore.IterOption) error {
	return f.IterWithAttributes(ctx, dir, func(o objstore.IterObjectAttributes) error { return visit(o.Name) }, opts...)
}

// IterWithAttributes implements objstore.Bucket. Unlike objstore's provider, it continues after a subdirectory that it
// may not read, such as lost+found, and lists that directory by its name and Unlisted.
func (f *folder) IterWithAttributes(ctx context.Context, dir string, visit func(objstore.IterObjectAttributes) error, opts ...objstore.IterOption) error {
	entries, err := os.ReadDir(filepath.Join(f.root, dir))
	if errors.Is(err, fs.ErrNotExist) {
		return ctx.Err()
	}
	if err != nil {
		return err
	}
	return f.list(ctx, dir, entries, objstore.ApplyIterOptions(opts...), visit)
}

// Unlisted is the name that stands for the files of an unreadable directory in a recursive listing.
const Unlisted = "(unreadable)"

func (f *folder) list(ctx context.Context, dir string, entries []fs.DirEntry, params objstore.IterParams, visit func(objstore.IterObjectAttributes) error) error {
	for _, entry := range entries {
		object := objstore.IterObjectAttributes{Name: path.Join(dir, entry.Name())}
		var err error
		if entry.IsDir() {
			err = f.listSubdirectory(ctx, object.Name, params, visit)
		} else {
			if params.LastModified {
				object.SetLastModified(f.modified(object.Name))
			}
			err = visit(object)
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// modified returns the zero time for a file that is gone or is a broken link.
func (f *folder) modified(name string) time.Time {
	info, err := os.Stat(filepath.Join(f.root, name))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

func (f *folder) listSubdirectory(ctx context.Context, dir string, params objstore.IterParams, visit func(objstore.IterObjectAttributes) error) error {
	entries, err := os.ReadDir(filepath.Join(f.root, dir))
	unreadable := errors.Is(err, fs.ErrPermission)
	switch {
	case errors.Is(err, fs.ErrNotExist), err == nil && len(entries) == 0:
		return nil
	case err != nil && !unreadable:
		return err
	case !params.Recursive:
		return visit(objstore.IterObjectAttributes{Name: dir + objstore.DirDelim})
	case unreadable:
		return visit(objstore.IterObjectAttributes{Name: path.Join(dir, Unlisted)})
	}
	return f.list(ctx, dir, entries, params, visit)
}
