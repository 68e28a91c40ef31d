package layout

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

// FileSource opens the files of a block, in the order in which its meta.json lists them.
type FileSource func(File) (io.ReadCloser, error)

// FilesIn returns the source for a block's directory.
func FilesIn(dir string) FileSource {
	return func(f File) (io.ReadCloser, error) { return os.Open(filepath.Join(dir, filepath.FromSlash(f.RelPath))) }
}

// Upload uploads a block, and returns the number of bytes uploaded. It uploads meta.json last, and only if
// beforeMeta succeeds, which may set the upload time. It is safe to repeat after an interruption.
func Upload(ctx context.Context, bucket objstore.Bucket, open FileSource, m Meta, beforeMeta func(*Meta) error) (int64, error) {
	id := m.ULID.String()
	var total int64
	// The files are sorted: chunks come before the index. A crash among them leaves a partial
	// block, which readers ignore.
	for _, f := range m.Thanos.Files {
		if f.RelPath == MetaName {
			continue
		}
		if err := UploadFile(ctx, bucket, open, f, path.Join(id, f.RelPath)); err != nil {
			return 0, fmt.Errorf("upload %s: %w", f.RelPath, err)
		}
		total += f.SizeBytes
	}
	if err := beforeMeta(&m); err != nil {
		return 0, err
	}
	meta, err := m.Encode()
	if err != nil {
		return 0, err
	}
	if err := bucket.Upload(ctx, path.Join(id, MetaName), bytes.NewReader(meta)); err != nil {
		return 0, BucketError{fmt.Errorf("upload %s: %w", MetaName, err)}
	}
	return total + int64(len(meta)), nil
}

// UploadFile uploads one file of a block under the given object name.
func UploadFile(ctx context.Context, bucket objstore.Bucket, open FileSource, f File, name string) error {
	content, err := open(f)
	if err != nil {
		return err
	}
	defer content.Close()
	if err := bucket.Upload(ctx, name, content); err != nil {
		return BucketError{err}
	}
	return nil
}

// Verify checks that the block's meta.json in the bucket equals m except for the upload time, and
// that every object has the expected size. Otherwise it returns errDiffers or ErrIncomplete.
func Verify(ctx context.Context, bucket objstore.Bucket, m Meta) error {
	id := m.ULID.String()
	got, err := ReadBack(ctx, bucket, id)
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
	return VerifyFiles(ctx, bucket, m)
}

// VerifyFiles checks the sizes of a block's chunk files and index in the bucket.
func VerifyFiles(ctx context.Context, bucket objstore.Bucket, m Meta) error {
	id := m.ULID.String()
	for _, f := range m.Thanos.Files {
		if f.RelPath == MetaName {
			continue
		}
		attrs, err := bucket.Attributes(ctx, path.Join(id, f.RelPath))
		if err != nil {
			if bucket.IsObjNotFoundErr(err) {
				return fmt.Errorf("%w: no %s", ErrIncomplete, f.RelPath)
			}
			return fmt.Errorf("get attributes of %s: %w", f.RelPath, err)
		}
		if attrs.Size != f.SizeBytes {
			return fmt.Errorf("%w: %s has %d bytes, not %d", ErrIncomplete, f.RelPath, attrs.Size, f.SizeBytes)
		}
	}
	return nil
}

// ReadBack reads a block's meta.json from the bucket.
func ReadBack(ctx context.Context, bkt objstore.Bucket, id string) (m Meta, err error) {
	data, err := bucket.Read(ctx, bkt, path.Join(id, MetaName))
	if err == nil {
		err = json.Unmarshal(data, &m)
	}
	if err != nil {
		return Meta{}, fmt.Errorf("read %s back: %w", MetaName, err)
	}
	return m, nil
}

// StreamedFile is one file of a stream. Without its size, providers allocate their largest buffers.
type StreamedFile struct {
	io.LimitedReader
	Size int64
}

// ObjectSize implements objstore.ObjectSizer.
func (f *StreamedFile) ObjectSize() (int64, error) { return f.Size, nil }

// Close leaves the stream open for the next file.
func (*StreamedFile) Close() error { return nil }
