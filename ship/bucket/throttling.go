package bucket

import (
	"bytes"
	"context"
	"io"
	"time"

	"github.com/thanos-io/objstore"
)

// GCS and R2 allow one write or deletion per second to an object, and the GCS client does not retry writes without
// preconditions. The pause doubles with each retry.
const (
	throttledPause   = 1100 * time.Millisecond
	throttledRetries = 3
)

// retryThrottled repeats a request that the bucket has refused because of its rate.
func retryThrottled(ctx context.Context, request func() error) error {
	err := request()
	for i := 0; i < throttledRetries && matches(throttled, err); i++ {
		select {
		case <-ctx.Done():
			return err
		case <-time.After(throttledPause << i):
		}
		err = request()
	}
	return err
}

// inMemory is implemented by bytes.Reader and strings.Reader. Only objects in memory are written more than once.
type inMemory interface{ Len() int }

// put uploads an object, with retries if it is in memory.
func (b *Timed) put(ctx context.Context, name string, r io.Reader, opts []objstore.ObjectUploadOption) error {
	if _, ok := r.(inMemory); !ok {
		return b.Bucket.Upload(ctx, name, r, opts...)
	}
	content, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	// Each attempt needs its own reader, because a transport may still read the former one.
	return retryThrottled(ctx, func() error { return b.Bucket.Upload(ctx, name, bytes.NewReader(content), opts...) })
}
