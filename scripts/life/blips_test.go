package life

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// A blip is a short period in which a proxy responds in place of the bucket.
type blip struct {
	response string
	until    time.Time
}

const blipError, blipNotFound, blipPage, blipHang = "503", "404", "a maintenance page", "nothing"

// interruptBucket causes each kind of blip, while all nodes read a block that is not in their caches.
func (x *chaos) interruptBucket() {
	t, dir := x.tenants[0], filepath.Join(x.Dir, "import")
	responses := []string{blipError, blipNotFound, blipPage, blipHang}
	for _, i := range x.random.Perm(len(responses)) {
		end := testkit.Epoch.Add(-2*day - x.upTo(maxImportAge-2*day))
		require.NoError(x.t, t.foreignBlock(end).Write(dir))
		x.must(x.nodes[0], "bucket", "import", "--tenant", t.name, dir)
		require.NoError(x.t, os.RemoveAll(dir))
		t.expectImports(time.Now().UnixMilli())
		x.sleep(5*time.Second + x.upTo(x.pause/2))

		b := &blip{responses[i], time.Now().Add(time.Second + x.upTo(59*time.Second))}
		x.note("the bucket responds with %s for %v", b.response, time.Until(b.until).Round(time.Second))
		x.blips.current.Store(b)
		before := x.blips.requests.Load()
		for _, n := range x.some(len(x.nodes)) {
			_ = t.queryHistory(n, end.Add(-importSpan), end)
		}
		x.sleep(time.Until(b.until))
		if x.readsBucket(x.nodes[0]) && x.blips.requests.Load() == before {
			x.fail("no request has reached the bucket")
		}
	}
}

// blips holds the last blip, and counts the requests that blips have affected.
type blips struct {
	current  atomic.Pointer[blip]
	requests atomic.Int64
}

var errMaintenancePage = errors.New("the response is not valid XML")

// intercept returns a request's error during a blip, or else nil.
func (all *blips) intercept(ctx context.Context) error {
	b := all.current.Load()
	if b == nil || !time.Now().Before(b.until) {
		return nil
	}
	all.requests.Add(1)
	switch b.response {
	case blipNotFound:
		return fs.ErrNotExist
	case blipPage:
		return errMaintenancePage
	case blipHang:
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Until(b.until)):
		}
	}
	return errors.New("503 Service Unavailable")
}

// proxiedBucket is a bucket with blips.
type proxiedBucket struct {
	objstore.Bucket
	*blips
}

func (b proxiedBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.GetRange(ctx, name, 0, -1)
}

func (b proxiedBucket) GetRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	err := b.intercept(ctx)
	if errors.Is(err, errMaintenancePage) {
		return io.NopCloser(strings.NewReader(strings.Repeat("<p>We will be back soon.</p>\n", 200))), nil
	}
	if err != nil {
		return nil, err
	}
	return b.Bucket.GetRange(ctx, name, offset, length)
}

func (b proxiedBucket) Exists(ctx context.Context, name string) (bool, error) {
	err := b.intercept(ctx)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return b.Bucket.Exists(ctx, name)
}

func (b proxiedBucket) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	if err := b.intercept(ctx); err != nil {
		return objstore.ObjectAttributes{}, err
	}
	return b.Bucket.Attributes(ctx, name)
}

func (b proxiedBucket) Iter(ctx context.Context, dir string, f func(string) error, opts ...objstore.IterOption) error {
	if err := b.intercept(ctx); err != nil {
		return err
	}
	return b.Bucket.Iter(ctx, dir, f, opts...)
}

func (b proxiedBucket) IterWithAttributes(ctx context.Context, dir string, f func(objstore.IterObjectAttributes) error, opts ...objstore.IterOption) error {
	if err := b.intercept(ctx); err != nil {
		return err
	}
	return b.Bucket.IterWithAttributes(ctx, dir, f, opts...)
}

func (b proxiedBucket) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	if err := b.intercept(ctx); err != nil {
		return err
	}
	return b.Bucket.Upload(ctx, name, r, opts...)
}

func (b proxiedBucket) Delete(ctx context.Context, name string) error {
	if err := b.intercept(ctx); err != nil {
		return err
	}
	return b.Bucket.Delete(ctx, name)
}
