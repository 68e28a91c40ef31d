package ship

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"

	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/bucket"
)

// A fileSource opens the files of a block, in the order in which its meta.json lists them.
type fileSource func(File) (io.ReadCloser, error)

// filesIn returns the source for a block's directory.
func filesIn(dir string) fileSource {
	return func(f File) (io.ReadCloser, error) { return os.Open(filepath.Join(dir, filepath.FromSlash(f.RelPath))) }
}

// upload uploads a block, and returns the number of bytes uploaded. It uploads meta.json last, and only if
// beforeMeta succeeds, which may set the upload time. It is safe to repeat after an interruption.
func upload(ctx context.Context, bucket objstore.Bucket, open fileSource, m Meta, beforeMeta func(*Meta) error) (int64, error) {
	id := m.ULID.String()
	var total int64
	// The files are sorted: chunks come before the index. A crash among them leaves a partial
	// block, which readers ignore.
	for _, f := range m.Thanos.Files {
		if f.RelPath == metaName {
			continue
		}
		if err := uploadFile(ctx, bucket, open, f, path.Join(id, f.RelPath)); err != nil {
			return 0, fmt.Errorf("upload %s: %w", f.RelPath, err)
		}
		total += f.SizeBytes
	}
	if err := beforeMeta(&m); err != nil {
		return 0, err
	}
	meta, err := m.encode()
	if err != nil {
		return 0, err
	}
	if err := bucket.Upload(ctx, path.Join(id, metaName), bytes.NewReader(meta)); err != nil {
		return 0, bucketError{fmt.Errorf("upload %s: %w", metaName, err)}
	}
	return total + int64(len(meta)), nil
}

func uploadFile(ctx context.Context, bucket objstore.Bucket, open fileSource, f File, name string) error {
	content, err := open(f)
	if err != nil {
		return err
	}
	defer content.Close()
	if err := bucket.Upload(ctx, name, content); err != nil {
		return bucketError{err}
	}
	return nil
}

// verify checks that the block's meta.json in the bucket equals m except for the upload time, and
// that every object has the expected size. Otherwise it returns errDiffers or errIncomplete.
func verify(ctx context.Context, bucket objstore.Bucket, m Meta) error {
	id := m.ULID.String()
	got, err := readBack(ctx, bucket, id)
	if err != nil {
		return err
	}
	same, err := sameBlock(got, m)
	if err != nil {
		return err
	}
	if !same {
		return errDiffers
	}
	return verifyFiles(ctx, bucket, m)
}

// verifyFiles checks the sizes of a block's chunk files and index in the bucket.
func verifyFiles(ctx context.Context, bucket objstore.Bucket, m Meta) error {
	id := m.ULID.String()
	for _, f := range m.Thanos.Files {
		if f.RelPath == metaName {
			continue
		}
		attrs, err := bucket.Attributes(ctx, path.Join(id, f.RelPath))
		if err != nil {
			if bucket.IsObjNotFoundErr(err) {
				return fmt.Errorf("%w: no %s", errIncomplete, f.RelPath)
			}
			return fmt.Errorf("get attributes of %s: %w", f.RelPath, err)
		}
		if attrs.Size != f.SizeBytes {
			return fmt.Errorf("%w: %s has %d bytes, not %d", errIncomplete, f.RelPath, attrs.Size, f.SizeBytes)
		}
	}
	return nil
}

// readBack reads a block's meta.json from the bucket.
func readBack(ctx context.Context, bkt objstore.Bucket, id string) (m Meta, err error) {
	data, err := bucket.Read(ctx, bkt, path.Join(id, metaName))
	if err == nil {
		err = json.Unmarshal(data, &m)
	}
	if err != nil {
		return Meta{}, fmt.Errorf("read %s back: %w", metaName, err)
	}
	return m, nil
}
