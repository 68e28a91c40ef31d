package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/thanos-io/objstore"
)

// progressBytes is the amount of data that counts as progress of a download. A trickle of single bytes must
// not keep a request alive.
const progressBytes = 64 << 10

// Get implements objstore.Bucket. It streams an object of any size, and the timeout restarts with progress.
func (b *Timed) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.stream(ctx, func(ctx context.Context) (io.ReadCloser, error) { return b.Bucket.Get(ctx, name) })
}

// GetRange implements objstore.Bucket, with the timeout of Get.
func (b *Timed) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	return b.stream(ctx, func(ctx context.Context) (io.ReadCloser, error) { return b.Bucket.GetRange(ctx, name, off, length) })
}

func (b *Timed) stream(ctx context.Context, open func(context.Context) (io.ReadCloser, error)) (io.ReadCloser, error) {
	inner, cancel := context.WithCancel(ctx)
	report := func(err error) error {
		if IsUnreadable(err) && !b.IsObjNotFoundErr(err) { // the test write shows whether the whole bucket fails
			return b.Explain(fmt.Errorf("%w", err))
		}
		return b.report(ctx, err, inner.Err() != nil, b.Limit)
	}
	idle := time.AfterFunc(b.Limit, cancel)
	body, err := open(inner)
	idle.Stop()
	if err != nil {
		defer cancel()
		return nil, report(err)
	}
	return &timedBody{body: body, limit: b.Limit, idle: idle, cancel: cancel, report: report}, nil
}

// timedBody is the content of an object. Only the time inside Read counts towards the limit, because a slow
// consumer is not a fault of the bucket.
type timedBody struct {
	body   io.ReadCloser
	limit  time.Duration
	idle   *time.Timer // calls cancel
	cancel context.CancelFunc
	report func(error) error

	// waited and received are counted since the last progress.
	waited   time.Duration
	received int
}

func (t *timedBody) Read(p []byte) (int, error) {
	began := time.Now()
	t.idle.Reset(t.limit - t.waited)
	n, err := t.body.Read(p[:min(len(p), progressBytes)]) // the S3 client returns only when the buffer is full
	t.idle.Stop()
	t.waited += time.Since(began)
	t.received += n
	if t.received >= progressBytes {
		t.waited, t.received = 0, 0
	}
	if err == nil || err == io.EOF { // a wrapped EOF is a broken connection
		return n, err
	}
	return n, t.report(err)
}

func (t *timedBody) Close() error {
	defer t.cancel()
	return t.body.Close()
}

// Download copies an immutable object to a file, and leaves no file after an error. It resumes a transfer that
// fails after making progress, because proxies and some providers limit the duration of a request.
func Download(ctx context.Context, bucket objstore.Bucket, name, path string) error {
	file, err := os.Create(path)
	if err != nil {
		return err
	}
	err = copyObject(ctx, bucket, name, file)
	closeErr := file.Close()
	if err == nil {
		err = closeErr
	}
	if err != nil {
		_ = os.Remove(path)
	}
	return err
}

// Compare returns an error unless an object has the same bytes as a file.
func Compare(ctx context.Context, bucket objstore.Bucket, name, path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	want, got := xxhash.New(), xxhash.New()
	if _, err := io.Copy(want, reader{ctx, file}); err != nil {
		return err
	}
	if err := copyObject(ctx, bucket, name, got); err != nil {
		return fmt.Errorf("read %s back: %w", name, err)
	}
	if got.Sum64() != want.Sum64() {
		return fmt.Errorf("%s was read back with other content", name)
	}
	return nil
}

func copyObject(ctx context.Context, bucket objstore.Bucket, name string, to io.Writer) error {
	var offset int64
	body, err := bucket.Get(ctx, name)
	for err == nil {
		n, copyErr := io.Copy(to, reader{ctx, body})
		_ = body.Close()
		if copyErr == nil || n < progressBytes || errors.As(copyErr, new(*os.PathError)) {
			return copyErr
		}
		offset += n
		body, err = bucket.GetRange(ctx, name, offset, -1)
	}
	return err
}
