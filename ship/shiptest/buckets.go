package shiptest

import (
	"context"
	"io"
	"strings"
	"sync"

	"github.com/thanos-io/objstore"
)

// RecordingBucket is a bucket that records the names of uploaded objects, and fails on demand.
type RecordingBucket struct {
	objstore.Bucket
	mu     sync.Mutex
	Names  []string
	Refuse func(op, name string) error
}

func (r *RecordingBucket) fail(op, name string) error {
	if r.Refuse == nil {
		return nil
	}
	return r.Refuse(op, name)
}

// Upload implements objstore.Bucket.
func (r *RecordingBucket) Upload(ctx context.Context, name string, rd io.Reader, opts ...objstore.ObjectUploadOption) error {
	if err := r.fail("upload", name); err != nil {
		return err
	}
	err := r.Bucket.Upload(ctx, name, rd, opts...)
	if err == nil {
		r.mu.Lock()
		r.Names = append(r.Names, name)
		r.mu.Unlock()
	}
	return err
}

// Exists implements objstore.Bucket.
func (r *RecordingBucket) Exists(ctx context.Context, name string) (bool, error) {
	if err := r.fail("exists", name); err != nil {
		return false, err
	}
	return r.Bucket.Exists(ctx, name)
}

// Get implements objstore.Bucket.
func (r *RecordingBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := r.fail("get", name); err != nil {
		return nil, err
	}
	return r.Bucket.Get(ctx, name)
}

// Count returns the number of uploads whose names end in suffix.
func (r *RecordingBucket) Count(suffix string) (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range r.Names {
		if strings.HasSuffix(name, suffix) {
			n++
		}
	}
	return n
}

// RefuseBlocks returns a function for RecordingBucket.Refuse that fails the uploads of blocks.
func RefuseBlocks(fail func() error) func(op, name string) error {
	return func(op, name string) error {
		if op == "upload" && !strings.HasPrefix(name, "muster"+objstore.DirDelim) {
			return fail()
		}
		return nil
	}
}

// SteppingBucket reports a step in the middle and at the end of each upload, and after each deletion. The first
// upload is the record of the block's ID.
type SteppingBucket struct {
	objstore.Bucket
	Reach func(step string)
}

// Upload implements objstore.Bucket.
func (b SteppingBucket) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	err := b.Bucket.Upload(ctx, name, io.MultiReader(io.LimitReader(r, 20), b, r), opts...)
	b.Reach("uploaded")
	return err
}

// Delete implements objstore.Bucket.
func (b SteppingBucket) Delete(ctx context.Context, name string) error {
	err := b.Bucket.Delete(ctx, name)
	b.Reach("deleted")
	return err
}

// Read reports the step in the middle of an upload, and reads nothing.
func (b SteppingBucket) Read([]byte) (int, error) {
	b.Reach("uploading")
	return 0, io.EOF
}
