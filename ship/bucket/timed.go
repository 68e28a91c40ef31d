package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/thanos-io/objstore"
)

// RequestTimeout is the timeout for a bucket request.
const RequestTimeout = time.Minute

// Timed is a bucket with a deadline for every call that muster makes.
type Timed struct {
	objstore.Bucket
	Location  string        // describes where the bucket is; "" unless it comes from Open
	Directory string        // the root of a FILESYSTEM bucket, which its first upload creates; otherwise ""
	Limit     time.Duration // timeout of one request
	// Guard, if set, can refuse to write or delete an object. Its errors are no failures of the bucket.
	Guard  func(ctx context.Context, name string, deletes bool) error
	proxy  *proxyUse // adds the HTTP proxy's address to errors; may be nil
	failed func(context.Context, error)
}

// NewTimed adds deadlines to a bucket. It calls failed with the error of each failed request.
func NewTimed(b objstore.Bucket, failed func(context.Context, error)) *Timed {
	c, _ := b.(configuredBucket)
	return &Timed{Bucket: b, Location: c.location, Directory: c.directory, Limit: RequestTimeout, proxy: c.proxy, failed: failed}
}

// Explain adds the address of the HTTP proxy, if one is used, to an error.
func (b *Timed) Explain(err error) error { return b.proxy.explain(err) }

// ErrTimeout indicates that a request made no progress in time.
var ErrTimeout = errors.New("the bucket does not answer")

// withLimit runs call, and cancels it if it makes no progress for the given duration.
func (b *Timed) withLimit(ctx context.Context, limit time.Duration, call func(ctx context.Context, progress func()) error) error {
	inner, cancel := context.WithCancel(ctx)
	defer cancel()
	idle := time.AfterFunc(limit, cancel)
	defer idle.Stop()
	err := call(inner, func() { idle.Reset(limit) })
	return b.report(ctx, err, inner.Err() != nil, limit)
}

// report explains and records the error of a request, which may have been canceled at its time limit.
func (b *Timed) report(ctx context.Context, err error, canceled bool, limit time.Duration) error {
	if err != nil && canceled && ctx.Err() == nil {
		err = fmt.Errorf("%w within %s: %w", ErrTimeout, limit, err)
	}
	if err == nil || b.IsObjNotFoundErr(err) {
		return err
	}
	err = b.proxy.explain(fmt.Errorf("%w", err)) // drop the provider's error formatting, which would log a stack trace
	// A limit on versions concerns one name, and is no failure of the bucket.
	if !IsVersionLimit(err) {
		b.failed(ctx, err)
	}
	return err
}

func (b *Timed) guard(ctx context.Context, name string, deletes bool) error {
	if b.Guard == nil {
		return nil
	}
	return b.Guard(ctx, name, deletes)
}

// Delete implements objstore.Bucket.
func (b *Timed) Delete(ctx context.Context, name string) error {
	if err := b.guard(ctx, name, true); err != nil {
		return err
	}
	return b.withLimit(ctx, b.Limit, func(ctx context.Context, _ func()) error {
		return retryThrottled(ctx, func() error { return b.Bucket.Delete(ctx, name) })
	})
}

// Exists implements objstore.Bucket.
func (b *Timed) Exists(ctx context.Context, name string) (found bool, err error) {
	err = b.withLimit(ctx, b.Limit, func(ctx context.Context, _ func()) (err error) {
		found, err = b.Bucket.Exists(ctx, name)
		return b.reason(ctx, name, err)
	})
	return found, err
}

// reason returns a more detailed error for a failed existence check. S3 gives no reason in a HEAD
// response, so reason repeats the request as a GET.
func (b *Timed) reason(ctx context.Context, name string, err error) error {
	if err == nil || ctx.Err() != nil {
		return err
	}
	r, why := b.Bucket.GetRange(ctx, name, 0, 1)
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
func (b *Timed) Attributes(ctx context.Context, name string) (attrs objstore.ObjectAttributes, err error) {
	err = b.withLimit(ctx, b.Limit, func(ctx context.Context, _ func()) (err error) {
		attrs, err = b.Bucket.Attributes(ctx, name)
		return err
	})
	return attrs, err
}

// Iter implements objstore.Bucket. The timeout restarts with each listed name.
func (b *Timed) Iter(ctx context.Context, dir string, f func(string) error, opts ...objstore.IterOption) error {
	return b.withLimit(ctx, b.Limit, func(ctx context.Context, progress func()) error {
		return b.Bucket.Iter(ctx, dir, func(name string) error { progress(); return f(name) }, opts...)
	})
}

// IterWithAttributes implements objstore.Bucket, with the timeout of Iter.
func (b *Timed) IterWithAttributes(ctx context.Context, dir string, f func(objstore.IterObjectAttributes) error, opts ...objstore.IterOption) error {
	return b.withLimit(ctx, b.Limit, func(ctx context.Context, progress func()) error {
		return b.Bucket.IterWithAttributes(ctx, dir, func(o objstore.IterObjectAttributes) error { progress(); return f(o) }, opts...)
	})
}

// maxObject limits the size, in bytes, of an object that is read into memory. Typical objects have
// a few kilobytes.
const maxObject = 64 << 20

// Read returns the content of a small object. Use Download for the files of a block.
func Read(ctx context.Context, bucket objstore.Bucket, name string) ([]byte, error) {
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

// WriteAndRead uploads an object and checks that the bucket returns the same content.
func WriteAndRead(ctx context.Context, bucket objstore.Bucket, name, text string) error {
	if err := bucket.Upload(ctx, name, strings.NewReader(text)); err != nil {
		return fmt.Errorf("test write: %w", err)
	}
	got, err := Read(ctx, bucket, name)
	if err != nil {
		return fmt.Errorf("read the test write back: %w", err)
	}
	if string(got) != text {
		return errors.New("the test write was read back with other content")
	}
	return nil
}
