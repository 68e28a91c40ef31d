package bucket

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync"

	"github.com/thanos-io/objstore"
)

// cancelableBucket wraps a bucket whose provider ignores contexts, or ends a listing without an error on
// cancellation. Each call fails as soon as its context is canceled. The provider's operation
// finishes in the background without affecting the caller.
type cancelableBucket struct{ objstore.Bucket }

// withCancellation wraps the result of a provider's constructor in cancelableBucket.
func withCancellation(b objstore.Bucket, err error) (objstore.Bucket, error) {
	if err != nil {
		return nil, err
	}
	return cancelableBucket{b}, nil
}

// until runs a function in a goroutine and returns its result, or ctx.Err() as soon as ctx is
// canceled.
func until[T any](ctx context.Context, call func() (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	go func() {
		value, err := call()
		done <- result{value, err}
	}()
	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		var none T
		return none, ctx.Err()
	}
}

func (b cancelableBucket) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	body := &borrowedReader{from: r}
	defer body.giveBack()
	_, err := until(ctx, func() (any, error) { return nil, b.Bucket.Upload(ctx, name, body, opts...) })
	return err
}

// borrowedReader wraps an upload body so that the provider cannot read it after Upload has
// returned.
type borrowedReader struct {
	mu   sync.Mutex
	from io.Reader // the upload body; nil after Upload has returned
}

func (b *borrowedReader) giveBack() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.from = nil
}

func (b *borrowedReader) Read(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.from == nil {
		return 0, io.ErrClosedPipe
	}
	return b.from.Read(p)
}

// Seek lets a provider retry an upload. It fails if the underlying reader is not an io.Seeker.
func (b *borrowedReader) Seek(offset int64, whence int) (int64, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if s, ok := b.from.(io.Seeker); ok {
		return s.Seek(offset, whence)
	}
	return 0, errors.ErrUnsupported
}

// ObjectSize implements objstore.ObjectSizer.
func (b *borrowedReader) ObjectSize() (int64, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return objstore.TryToGetSize(b.from)
}

func (b cancelableBucket) Delete(ctx context.Context, name string) error {
	_, err := until(ctx, func() (any, error) { return nil, b.Bucket.Delete(ctx, name) })
	return err
}

func (b cancelableBucket) Exists(ctx context.Context, name string) (bool, error) {
	return until(ctx, func() (bool, error) { return b.Bucket.Exists(ctx, name) })
}

func (b cancelableBucket) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	return until(ctx, func() (objstore.ObjectAttributes, error) { return b.Bucket.Attributes(ctx, name) })
}

func (b cancelableBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return readUntil(ctx, func() (io.ReadCloser, error) { return b.Bucket.Get(ctx, name) })
}

func (b cancelableBucket) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	return readUntil(ctx, func() (io.ReadCloser, error) { return b.Bucket.GetRange(ctx, name, off, length) })
}

// readUntil streams an object through a pipe, whose reads fail as soon as ctx is canceled.
func readUntil(ctx context.Context, open func() (io.ReadCloser, error)) (io.ReadCloser, error) {
	return until(ctx, func() (io.ReadCloser, error) {
		object, err := open()
		if err != nil {
			return nil, err
		}
		r, w := io.Pipe()
		go func() {
			defer object.Close()
			stop := context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })
			defer stop()
			_, err := io.Copy(w, object)
			w.CloseWithError(err)
		}()
		return r, nil
	})
}

func (b cancelableBucket) Iter(ctx context.Context, dir string, f func(string) error, opts ...objstore.IterOption) error {
	ctx, leave := context.WithCancel(ctx)
	defer leave()
	names, done := make(chan string), make(chan error, 1)
	go func() {
		err := b.Bucket.Iter(ctx, dir, func(name string) error {
			select {
			case names <- name:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		}, opts...)
		done <- cmp.Or(err, ctx.Err())
	}()
	for {
		select {
		case name := <-names:
			if err := f(name); err != nil {
				return err
			}
		case err := <-done:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// SupportedIterOptions omits modification times, because only Iter can be canceled.
func (cancelableBucket) SupportedIterOptions() []objstore.IterOptionType {
	return []objstore.IterOptionType{objstore.Recursive}
}
