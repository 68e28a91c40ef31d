package stall

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/thanos-io/objstore"
)

// maxReadBytes keeps progress visible, because the S3 client returns only when the buffer is full.
const maxReadBytes = 16 << 10

// A request can be sent repeatedly.
type request struct {
	name    string
	send    func(context.Context) (io.ReadCloser, error)
	isProbe bool
}

// Get implements objstore.Bucket.
func (b *Bucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	send := func(ctx context.Context) (io.ReadCloser, error) { return b.Bucket.Get(ctx, name) }
	return b.open(ctx, request{name: name, send: send})
}

// GetRange implements objstore.Bucket.
func (b *Bucket) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	send := func(ctx context.Context) (io.ReadCloser, error) { return b.Bucket.GetRange(ctx, name, off, length) }
	return b.open(ctx, request{name: name, send: send})
}

// Attributes implements objstore.Bucket.
func (b *Bucket) Attributes(ctx context.Context, name string) (attrs objstore.ObjectAttributes, err error) {
	r := b.newRead(ctx, request{name: name, send: func(ctx context.Context) (io.ReadCloser, error) {
		_, err := b.Bucket.Attributes(ctx, name)
		return http.NoBody, err
	}})
	defer r.cancel(nil)
	err = r.wait(func() (err error) {
		attrs, err = b.Bucket.Attributes(r.ctx, name)
		return err
	})
	return attrs, err
}

// A read is a running request.
type read struct {
	request
	bucket *Bucket
	ctx    context.Context
	cancel context.CancelCauseFunc
	body   io.ReadCloser

	// Bucket.mu guards the remaining fields.
	waitingSince time.Time // zero between calls, because a slow consumer is no fault of the bucket
	timer        *time.Timer
}

func (b *Bucket) newRead(ctx context.Context, req request) *read {
	r := &read{request: req, bucket: b}
	r.ctx, r.cancel = context.WithCancelCause(ctx)
	return r
}

func (b *Bucket) open(ctx context.Context, req request) (io.ReadCloser, error) {
	r := b.newRead(ctx, req)
	err := r.wait(func() (err error) {
		r.body, err = req.send(r.ctx)
		return err
	})
	if err != nil {
		r.cancel(nil)
		return nil, err
	}
	return r, nil
}

func (r *read) Read(p []byte) (n int, err error) {
	err = r.wait(func() (err error) {
		n, err = r.body.Read(p[:min(len(p), maxReadBytes)])
		return err
	})
	return n, err
}

func (r *read) Close() error {
	defer r.cancel(nil)
	return r.body.Close()
}

// wait runs a call that waits for the bucket.
func (r *read) wait(call func() error) error {
	b := r.bucket
	b.mu.Lock()
	if b.refuses(r.request) {
		b.mu.Unlock()
		return ErrStalled
	}
	began := time.Now()
	r.waitingSince = began
	r.timer = time.AfterFunc(checkEvery, r.check)
	b.mu.Unlock()

	err := call()

	b.mu.Lock()
	defer b.mu.Unlock()
	r.timer.Stop()
	r.waitingSince = time.Time{}
	switch {
	case err == nil || r.ctx.Err() == nil:
		if !r.isProbe { // a probe may receive the start of a hanging body again and again
			b.progressAt = time.Now()
		}
	case errors.Is(context.Cause(r.ctx), ErrStalled):
		return ErrStalled
	case time.Since(began) >= checkEvery:
		b.tryOnce(r.request) // callers with short timeouts would never detect a stall
	}
	return err
}

func (r *read) check() {
	r.bucket.mu.Lock()
	defer r.bucket.mu.Unlock()
	switch {
	case r.waitingSince.IsZero():
	case r.bucket.givesUp(r.request, time.Since(r.waitingSince)):
		r.cancel(ErrStalled)
	default:
		r.timer.Reset(checkEvery)
	}
}
