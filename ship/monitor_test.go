package ship_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/shiptest"
)

// fickle is a bucket whose calls fail with err, or hang until the caller gives up.
type fickle struct {
	objstore.Bucket
	err  error
	hang bool
}

func (f *fickle) outcome(ctx context.Context) error {
	if f.hang {
		<-ctx.Done()
		return ctx.Err()
	}
	return f.err
}

func (f *fickle) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	if err := f.outcome(ctx); err != nil {
		return err
	}
	return f.Bucket.Upload(ctx, name, r, opts...)
}

func (f *fickle) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := f.outcome(ctx); err != nil {
		return nil, err
	}
	return f.Bucket.Get(ctx, name)
}

func (f *fickle) Iter(ctx context.Context, dir string, each func(string) error, opts ...objstore.IterOption) error {
	if err := f.outcome(ctx); err != nil {
		return err
	}
	return f.Bucket.Iter(ctx, dir, each, opts...)
}

func TestABucketReportsSinceWhenItFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := &fickle{Bucket: objstore.NewInMemBucket()}
		b := ship.Monitor(inner, "muster/probe/n1")
		shiptest.Must(t, b.Probe(t.Context()))
		if since, err := b.Failing(); err != nil || !since.IsZero() {
			t.Fatalf("a bucket that works fails since %v: %v", since, err)
		}
		names := 0
		shiptest.Must(t, b.Iter(t.Context(), "", func(string) error { names++; return nil }))
		if names != 0 {
			t.Errorf("%d objects are left of the test", names)
		}

		began := time.Now()
		inner.err = errors.New("access denied")
		if err := b.Probe(t.Context()); err == nil {
			t.Fatal("a refused test write is fine")
		}
		time.Sleep(time.Hour)
		inner.err = errors.New("no such host")
		_ = b.Probe(t.Context())
		since, err := b.Failing()
		if err == nil || !strings.Contains(err.Error(), "no such host") || !since.Equal(began) {
			t.Errorf("fails since %v: %v; want the newest error and the first time, %v", since, err, began)
		}

		inner.err = nil
		shiptest.Must(t, b.Probe(t.Context()))
		if _, err := b.Get(t.Context(), "nosuch"); err == nil {
			t.Fatal("an object that nobody wrote")
		}
		if _, err := b.Failing(); err != nil {
			t.Errorf("it answers that an object is missing, and is called failing: %v", err)
		}
	})
}

func TestABucketThatHangsEndsEveryCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := &fickle{Bucket: objstore.NewInMemBucket(), hang: true}
		b := ship.Monitor(inner, "muster/probe/n1")
		for name, call := range map[string]func(context.Context) error{
			"upload": func(ctx context.Context) error { return b.Upload(ctx, "x", strings.NewReader("x")) },
			"get":    func(ctx context.Context) error { _, err := b.Get(ctx, "x"); return err },
			"list":   func(ctx context.Context) error { return b.Iter(ctx, "", func(string) error { return nil }) },
		} {
			began := time.Now()
			if err := call(t.Context()); !errors.Is(err, bucket.ErrTimeout) {
				t.Errorf("%s: %v", name, err)
			}
			if took := time.Since(began); took > 2*bucket.RequestTimeout {
				t.Errorf("%s took %v", name, took)
			}
			if _, err := b.Failing(); err == nil {
				t.Errorf("%s: a bucket that hangs is well", name)
			}
			inner.hang = false
			shiptest.Must(t, b.Probe(t.Context()))
			inner.hang = true

			gone, leave := context.WithCancel(t.Context())
			leave()
			_ = call(gone)
			if _, err := b.Failing(); err != nil {
				t.Errorf("%s: the bucket is blamed for a caller that left: %v", name, err)
			}
		}
	})
}

func TestPendingBlocksAreCountedWhileTheBucketHangs(t *testing.T) {
	b := shiptest.NewBed(t, "a", "b")
	const blocks = 3
	shiptest.WriteBlock(t, b.Sources[0].Dir, 0, 1)
	shiptest.WriteBlock(t, b.Sources[1].Dir, 2*shiptest.Hour, 1)
	shiptest.WriteBlock(t, b.Sources[1].Dir, 4*shiptest.Hour, 1)
	hangs := ship.Monitor(&fickle{Bucket: b.Bucket, hang: true}, "muster/probe/n1")
	hangs.Limit = 20 * time.Millisecond
	b.Shipper.Config().Bucket = hangs
	b.Shipper.Config().Monitor = hangs
	if _, err := b.Shipper.Sync(t.Context()); !errors.Is(err, bucket.ErrTimeout) {
		t.Fatalf("shipped to a bucket that hangs: %v", err)
	}
	if n, oldest := b.Shipper.PendingBlocks(); n != blocks || oldest != 2*shiptest.Hour {
		t.Errorf("%d blocks wait, the oldest to %d; want %d and %d", n, oldest, blocks, 2*shiptest.Hour)
	}
	b.Shipper.Config().Bucket = b.Bucket
	b.Shipper.Config().Monitor = nil
	if _, err := b.Shipper.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n, oldest := b.Shipper.PendingBlocks(); n != 0 || oldest != 0 {
		t.Errorf("%d blocks wait when all are shipped, the oldest to %d", n, oldest)
	}
}
