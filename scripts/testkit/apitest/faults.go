package apitest

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync/atomic"

	"github.com/thanos-io/objstore"
)

// BucketFaults makes buckets fail with the errors of S3. The zero value has no fault.
type BucketFaults struct {
	// Full refuses all writes.
	Full atomic.Bool
	// KeepsBlocks refuses deletions outside of muster/.
	KeepsBlocks atomic.Bool
	// Archived is the prefix of the objects that can be listed but not read, or nil.
	Archived atomic.Pointer[string]
}

// Wrap returns a bucket with the faults.
func (f *BucketFaults) Wrap(b objstore.Bucket) objstore.Bucket { return faultyBucket{b, f} }

type faultyBucket struct {
	objstore.Bucket
	faults *BucketFaults
}

func (b faultyBucket) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	if b.faults.Full.Load() {
		return errors.New("the bucket is over its quota (QuotaExceeded)")
	}
	return b.Bucket.Upload(ctx, name, r, opts...)
}

func (b faultyBucket) Delete(ctx context.Context, name string) error {
	if b.faults.KeepsBlocks.Load() && !strings.HasPrefix(name, "muster/") {
		return errors.New("the policy forbids it (AccessDenied)")
	}
	return b.Bucket.Delete(ctx, name)
}

func (b faultyBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.GetRange(ctx, name, 0, -1)
}

func (b faultyBucket) GetRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if prefix := b.faults.Archived.Load(); prefix != nil && strings.HasPrefix(name, *prefix) {
		return nil, errors.New("the object is archived (InvalidObjectState)")
	}
	return b.Bucket.GetRange(ctx, name, offset, length)
}
