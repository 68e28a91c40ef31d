package stall

import (
	"context"
	"io"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// fakeBucket serves three bytes for each name. A name such as "9s/a" sets the delay of the second and the third byte.
type fakeBucket struct {
	objstore.Bucket
	hangs, fast atomic.Bool
}

func (f *fakeBucket) Attributes(ctx context.Context, _ string) (objstore.ObjectAttributes, error) {
	if f.hangs.Load() {
		<-ctx.Done()
	}
	return objstore.ObjectAttributes{Size: 3}, ctx.Err()
}

func (f *fakeBucket) GetRange(ctx context.Context, name string, _, _ int64) (io.ReadCloser, error) {
	return f.Get(ctx, name)
}

func (f *fakeBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if _, err := f.Attributes(ctx, name); err != nil {
		return nil, err
	}
	prefix, _, _ := strings.Cut(name, "/")
	delay, _ := time.ParseDuration(prefix)
	if f.fast.Load() {
		delay = 0
	}
	return io.NopCloser(io.MultiReader(lateByte{ctx, 0}, lateByte{ctx, delay}, lateByte{ctx, delay})), nil
}

type lateByte struct {
	ctx   context.Context
	delay time.Duration
}

func (l lateByte) Read(p []byte) (int, error) {
	select {
	case <-time.After(l.delay):
	case <-l.ctx.Done():
	}
	if err := l.ctx.Err(); err != nil {
		return 0, err
	}
	return copy(p, "x"), io.EOF
}

type fixture struct {
	*Bucket
	t     *testing.T
	inner fakeBucket
	reads sync.WaitGroup
}

func withFixture(t *testing.T, test func(*testing.T, *fixture)) {
	testkit.Bubble(t, func(t *testing.T) {
		f := &fixture{t: t}
		f.Bucket = New(&f.inner, timing.Timing{})
		defer f.Stop()
		defer f.reads.Wait()
		test(t, f)
	})
}

// expect reads an object, and checks the error and the virtual time that the read takes.
func (f *fixture) expect(name string, want error, took time.Duration) {
	f.t.Helper()
	began := time.Now()
	body, err := f.Get(f.t.Context(), name)
	if err == nil {
		_, err = io.ReadAll(body)
		body.Close()
	}
	assert.ErrorIs(f.t, err, want, name)
	assert.Equal(f.t, took, time.Since(began), name)
}

func TestReadsOfAHangingBucketFailAtOnceUntilItResponds(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.inner.hangs.Store(true)
		f.reads.Go(func() { f.expect("a", ErrStalled, timeout) })
		time.Sleep(timeout - checkEvery/2)
		f.expect("running", ErrStalled, checkEvery)
		for i := range 100 {
			f.expect(strconv.Itoa(i), ErrStalled, 0)
			time.Sleep(time.Minute)
		}
		_, err := f.Attributes(t.Context(), "b")
		require.ErrorIs(t, err, ErrStalled)
		f.inner.hangs.Store(false)
		time.Sleep(timeout + checkEvery)
		f.expect("99", nil, 0)
		attrs, err := f.Attributes(t.Context(), "b")
		require.NoError(t, err)
		require.EqualValues(t, 3, attrs.Size)
	})
}

func TestSlowBucketsAndConsumersDoNotStall(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.reads.Go(func() { f.expect("19s", nil, 38*time.Second) })
		for range 3 {
			f.expect("9s", nil, 18*time.Second)
		}
		body, err := f.GetRange(t.Context(), "a", 0, 3)
		require.NoError(t, err)
		defer body.Close()
		time.Sleep(time.Hour)
		content, err := io.ReadAll(body)
		require.NoError(t, err)
		require.Equal(t, "xxx", string(content))
	})
}

func TestAHangingBodyAffectsOnlyItsObject(t *testing.T) {
	withFixture(t, func(_ *testing.T, f *fixture) {
		f.expect("1h/alone", ErrStalled, timeout)
		f.reads.Go(func() { f.expect("1h/among others", ErrStalled, objectTimeout) })
		for range 30 {
			f.expect("1s", nil, 2*time.Second)
			f.expect("1h/alone", ErrStalled, 0)
		}
		f.inner.fast.Store(true)
		time.Sleep(timeout + checkEvery)
		f.expect("1h/alone", nil, 0)
	})
}

func TestManyHangingBodiesStallTheBucketUntilAnotherObjectIsRead(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		remembered := func() int {
			f.mu.Lock()
			defer f.mu.Unlock()
			return len(f.objects)
		}
		for i := range 2 * maxObjects {
			f.reads.Go(func() { f.expect("1h/"+strconv.Itoa(i), ErrStalled, timeout) })
		}
		f.reads.Wait()
		require.Equal(t, maxObjects, remembered())
		f.expect("a", ErrStalled, 0)
		time.Sleep(time.Minute)
		f.expect("a", nil, 0)
		time.Sleep(forgetAfter)
		require.Zero(t, remembered())
	})
}

func TestCallersWithShortTimeoutsDetectAStall(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.inner.hangs.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		_, err := f.Attributes(ctx, "a")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(timeout + checkEvery)
		f.expect("b", ErrStalled, 0)
	})
}
