package bucket

import (
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/tsdb/pace"
)

const (
	// minUploadRate is the slowest upload that does not time out, in bytes per second.
	minUploadRate = 64 << 10
	// uploadStepBytes is the amount of data that counts as progress of an upload. Providers read a part of up to
	// this size before they send any of it.
	uploadStepBytes = 128 << 20
)

// Upload implements objstore.Bucket. The timeout grows with the object's size up to uploadStepBytes, and restarts
// with progress.
func (b *Timed) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	if err := b.guard(ctx, name, false); err != nil {
		return err
	}
	size, err := objstore.TryToGetSize(r)
	if err != nil {
		size = uploadStepBytes
	}
	limit := b.Limit + time.Duration(min(size, uploadStepBytes)/minUploadRate)*time.Second
	return b.withLimit(ctx, limit, func(ctx context.Context, restart func()) error {
		if size >= uploadStepBytes {
			r = withSteps(r, func() {
				restart()
				pace.Progress(ctx)
			})
		}
		err := b.put(ctx, name, r, opts)
		if err != nil && b.IsObjNotFoundErr(err) {
			// Do not wrap the error: a missing bucket must not be mistaken for a missing object.
			return fmt.Errorf("the bucket was not found: %s", err.Error())
		}
		return err
	})
}

// withSteps returns a reader that calls step after every uploadStepBytes, possibly concurrently.
func withSteps(r io.Reader, step func()) io.Reader {
	counted := &countedReader{from: r, step: step}
	if file, ok := r.(randomAccess); ok {
		return countedFile{counted, file}
	}
	return counted
}

type countedReader struct {
	from  io.Reader
	step  func()
	total atomic.Int64
}

func (c *countedReader) count(n int) {
	total := c.total.Add(int64(n))
	if total%uploadStepBytes < int64(n) {
		c.step()
	}
}

func (c *countedReader) Read(p []byte) (int, error) {
	n, err := c.from.Read(p)
	c.count(n)
	return n, err
}

// ObjectSize implements objstore.ObjectSizer.
func (c *countedReader) ObjectSize() (int64, error) { return objstore.TryToGetSize(c.from) }

// randomAccess lets a provider retry the parts of a file, and send them concurrently without buffers.
type randomAccess interface {
	io.Seeker
	io.ReaderAt
}

type countedFile struct {
	*countedReader
	randomAccess
}

func (c countedFile) ReadAt(p []byte, offset int64) (int, error) {
	n, err := c.randomAccess.ReadAt(p, offset)
	c.count(n)
	return n, err
}
