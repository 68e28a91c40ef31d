package bucket

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/thanos-io/objstore"
	"github.com/thanos-io/objstore/providers/filesystem"
	"go.yaml.in/yaml/v2"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// folder is a bucket in a local directory. Unlike objstore's filesystem provider, it fsyncs objects
// before Upload returns (the local block may then be deleted), makes them readable only by their
// owner, and needs no extended attributes.
type folder struct {
	*filesystem.Bucket
	root string
}

func openFolder(conf []byte) (*folder, error) {
	var c filesystem.Config
	if err := yaml.UnmarshalStrict(conf, &c); err != nil {
		return nil, err
	}
	inner, err := filesystem.NewBucketFromConfig(conf)
	if err != nil {
		return nil, err
	}
	root, err := filepath.Abs(c.Directory)
	if err != nil {
		return nil, err
	}
	return &folder{Bucket: inner, root: root}, nil
}

// SupportedObjectUploadOptions returns no option, because Upload has no conditions.
func (*folder) SupportedObjectUploadOptions() []objstore.ObjectUploadOptionType { return nil }

// Upload replaces an object. A crash may leave `<name>.tmp`, which the next upload of the
// object overwrites.
func (f *folder) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	if err := objstore.ValidateUploadOptions(f.SupportedObjectUploadOptions(), opts...); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	path := filepath.Join(f.root, filepath.FromSlash(name))
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create the directory of object %s: %w", name, err)
	}
	err := durable.Replace(path, func(w io.Writer) error {
		_, err := io.Copy(w, reader{ctx, r})
		return err
	})
	if err != nil {
		return fmt.Errorf("write object %s: %w", name, err)
	}
	// Also fsync the object's parent directories, which may be new.
	for dir != f.root && len(dir) > len(f.root) {
		dir = filepath.Dir(dir)
		if err := durable.Sync(dir); err != nil {
			return fmt.Errorf("write object %s: %w", name, err)
		}
	}
	return nil
}

// Delete removes an object and any parent directories that become empty, except the directories
// directly under muster/, which all nodes write to. objstore's provider could remove a directory
// together with an object that another node has just written.
func (f *folder) Delete(ctx context.Context, name string) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	path := filepath.Join(f.root, filepath.FromSlash(name))
	if err := os.Remove(path); err != nil && !os.IsNotExist(err) {
		return err
	}
	for dir := filepath.Dir(path); len(dir) > len(f.root) && filepath.Base(filepath.Dir(dir)) != "muster"; dir = filepath.Dir(dir) {
		if os.Remove(dir) != nil {
			break
		}
	}
	return nil //nolint:nilerr // failing to remove a non-empty parent directory is expected
}

// reader is an io.Reader that fails once its context is canceled.
type reader struct {
	ctx context.Context //nolint:containedctx // the reader is used for a single copy operation
	r   io.Reader
}

func (r reader) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.r.Read(p)
}
