package ship

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/thanos-io/objstore"
)

const (
	// requestTimeout is the timeout for a bucket request.
	requestTimeout = time.Minute
	// minUploadRate is the minimum upload rate, in bytes per second, used to extend requestTimeout for large
	// objects.
	minUploadRate = 64 << 10
	// unknownSize is the assumed size of an upload of unknown size.
	unknownSize = 1 << 30
)

// timedBucket is a bucket with a deadline for every call that this package makes.
type timedBucket struct {
	objstore.Bucket
	limit  time.Duration // timeout of one request
	proxy  *proxyUse     // adds the HTTP proxy's address to errors; may be nil
	failed func(context.Context, error)
}

var errTimeout = errors.New("the bucket does not answer")

// withLimit runs call, and cancels it if it makes no progress for the given duration.
func (b *timedBucket) withLimit(ctx context.Context, limit time.Duration, call func(ctx context.Context, progress func()) error) error {
	inner, cancel := context.WithCancel(ctx)
	defer cancel()
	idle := time.AfterFunc(limit, cancel)
	defer idle.Stop()
	err := call(inner, func() { idle.Reset(limit) })
	if err != nil && inner.Err() != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w within %s: %w", errTimeout, limit, err)
	}
	if err == nil || b.IsObjNotFoundErr(err) {
		return err
	}
	err = b.proxy.explain(fmt.Errorf("%w", err)) // drop the provider's error formatting, which would log a stack trace
	b.failed(ctx, err)
	return err
}

// Upload implements objstore.Bucket, with a timeout that grows with the object's size.
func (b *timedBucket) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	size, err := objstore.TryToGetSize(r)
	if err != nil {
		size = unknownSize
	}
	return b.withLimit(ctx, b.limit+time.Duration(size/minUploadRate)*time.Second, func(ctx context.Context, _ func()) error {
		err := b.Bucket.Upload(ctx, name, r, opts...)
		if err != nil && b.IsObjNotFoundErr(err) {
			// Do not wrap the error: a missing bucket must not be mistaken for a missing object.
			return fmt.Errorf("the bucket was not found: %s", err.Error())
		}
		return err
	})
}

// Delete implements objstore.Bucket.
func (b *timedBucket) Delete(ctx context.Context, name string) error {
	return b.withLimit(ctx, b.limit, func(ctx context.Context, _ func()) error { return b.Bucket.Delete(ctx, name) })
}

// Exists implements objstore.Bucket.
func (b *timedBucket) Exists(ctx context.Context, name string) (found bool, err error) {
	err = b.withLimit(ctx, b.limit, func(ctx context.Context, _ func()) (err error) {
		found, err = b.Bucket.Exists(ctx, name)
		return b.reason(ctx, name, err)
	})
	return found, err
}

// reason returns a more detailed error for a failed existence check. S3 gives no reason in a HEAD
// response, so reason repeats the request as a GET.
func (b *timedBucket) reason(ctx context.Context, name string, err error) error {
	if err == nil || ctx.Err() != nil {
		return err
	}
	r, why := b.GetRange(ctx, name, 0, 1)
	if why == nil {
		_ = r.Close()
		return err
	}
	if b.IsObjNotFoundErr(why) {
		return err
	}
	return why
}

// Attributes implements objstore.Bucket.
func (b *timedBucket) Attributes(ctx context.Context, name string) (attrs objstore.ObjectAttributes, err error) {
	err = b.withLimit(ctx, b.limit, func(ctx context.Context, _ func()) (err error) {
		attrs, err = b.Bucket.Attributes(ctx, name)
		return err
	})
	return attrs, err
}

// Iter implements objstore.Bucket. The timeout restarts with each listed name.
func (b *timedBucket) Iter(ctx context.Context, dir string, f func(string) error, opts ...objstore.IterOption) error {
	return b.withLimit(ctx, b.limit, func(ctx context.Context, progress func()) error {
		return b.Bucket.Iter(ctx, dir, func(name string) error { progress(); return f(name) }, opts...)
	})
}

// Get implements objstore.Bucket. It reads the entire object within the timeout.
func (b *timedBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	var data []byte
	err := b.withLimit(ctx, b.limit, func(ctx context.Context, _ func()) (err error) {
		data, err = readObject(ctx, b.Bucket, name)
		return err
	})
	if err != nil {
		return nil, err
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}
