package ship

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"

	"github.com/thanos-io/objstore"
)

// upload puts a block into the bucket, meta.json last, and returns the number of bytes. It
// may run again after an interrupted upload.
func upload(ctx context.Context, bucket objstore.Bucket, dir string, m Meta) (int64, error) {
	id := m.ULID.String()
	meta, err := m.encode()
	if err != nil {
		return 0, err
	}
	var total int64
	// The files are sorted: chunks come before the index. A crash among them leaves a partial
	// block, which readers ignore and the next scan uploads again.
	for _, f := range m.Thanos.Files {
		if f.RelPath == metaName {
			continue
		}
		if err := uploadFile(ctx, bucket, filepath.Join(dir, filepath.FromSlash(f.RelPath)), path.Join(id, f.RelPath)); err != nil {
			return 0, fmt.Errorf("upload %s: %w", f.RelPath, err)
		}
		total += f.SizeBytes
	}
	// After a crash behind this upload the next scan finds the complete block, verifies and
	// records it; also if the bucket answers with an error and has stored the object.
	if err := bucket.Upload(ctx, path.Join(id, metaName), bytes.NewReader(meta)); err != nil {
		return 0, bucketError{fmt.Errorf("upload %s: %w", metaName, err)}
	}
	return total + int64(len(meta)), nil
}

func uploadFile(ctx context.Context, bucket objstore.Bucket, src, dst string) error {
	f, err := os.Open(src)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := bucket.Upload(ctx, dst, f); err != nil {
		return bucketError{err}
	}
	return nil
}

// verify reads back a block's meta.json, which has to equal m apart from the upload time,
// and checks that every object has its size. The error is errDiffers or errIncomplete if
// that is not so.
func verify(ctx context.Context, bucket objstore.Bucket, m Meta) (Meta, error) {
	id := m.ULID.String()
	got, err := readBack(ctx, bucket, id)
	if err != nil {
		return Meta{}, err
	}
	same, err := sameBlock(got, m)
	if err != nil {
		return Meta{}, err
	}
	if !same {
		return Meta{}, errDiffers
	}
	for _, f := range m.Thanos.Files {
		if f.RelPath == metaName {
			continue
		}
		attrs, err := bucket.Attributes(ctx, path.Join(id, f.RelPath))
		if err != nil {
			if bucket.IsObjNotFoundErr(err) {
				return Meta{}, fmt.Errorf("%w: no %s", errIncomplete, f.RelPath)
			}
			return Meta{}, fmt.Errorf("look at %s: %w", f.RelPath, err)
		}
		if attrs.Size != f.SizeBytes {
			return Meta{}, fmt.Errorf("%w: %s has %d bytes, not %d", errIncomplete, f.RelPath, attrs.Size, f.SizeBytes)
		}
	}
	return got, nil
}

// readBack reads a block's meta.json from the bucket.
func readBack(ctx context.Context, bucket objstore.Bucket, id string) (m Meta, err error) {
	data, err := readObject(ctx, bucket, path.Join(id, metaName))
	if err == nil {
		err = json.Unmarshal(data, &m)
	}
	if err != nil {
		return Meta{}, fmt.Errorf("read %s back: %w", metaName, err)
	}
	return m, nil
}

// maxObject limits the size of an object that is read, in bytes. Real ones have some kilobytes.
const maxObject = 64 << 20

func readObject(ctx context.Context, bucket objstore.Bucket, name string) ([]byte, error) {
	r, err := bucket.Get(ctx, name)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.LimitReader(r, maxObject+1))
	if len(data) > maxObject {
		err = fmt.Errorf("%s has more than %d bytes", name, maxObject)
	}
	return data, errors.Join(err, r.Close())
}
