package ship

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/layout"
)

// SnapshotPrefix is the bucket prefix for backups of the control state. Thanos ignores everything
// under muster/, because it treats only directories named by a ULID as blocks.
const SnapshotPrefix = "muster/snapshots/"

const (
	// probeEvery is the interval between the test writes that check the bucket's health.
	probeEvery = time.Minute
	// retryEvery is the time between test writes after a failure.
	retryEvery = 10 * time.Second
)

// MonitoredBucket is a bucket that tracks its own health. It is healthy while test writes can be
// read back and block uploads succeed. Once a Shipper uses it, it refuses requests unless it is the
// same bucket to which this node uploaded its earlier blocks.
type MonitoredBucket struct {
	*bucket.Timed
	probe    string    // prefix of the names for test writes
	identity *identity // verifies the bucket's ID; nil until a Shipper uses the bucket
	probing  layout.Semaphore
	tested   bucket.TestObject // guarded by probing

	mu         sync.Mutex
	callErr    error     // error of the last failed request; only a successful test write clears it
	blockErr   error     // why the last scan could not upload a block
	since      time.Time // when the bucket started failing
	probeBegan time.Time // start of the running test write, or zero if none is running
	probed     time.Time // when the last test write succeeded
}

// Monitor wraps a bucket. probe is the prefix of the names of this node's test writes.
func Monitor(bkt objstore.Bucket, probe string) *MonitoredBucket {
	b := &MonitoredBucket{probe: probe, probing: layout.NewSemaphore()}
	b.Timed = bucket.NewTimed(bkt, b.noteCall)
	return b
}

// Unmonitored returns the same bucket with timeouts, but without the check of its identity. Its errors do not count
// as failures of the bucket, which would delay uploads.
func (b *MonitoredBucket) Unmonitored() *bucket.Timed {
	timed := bucket.NewTimed(b.Bucket, func(context.Context, error) {})
	timed.Guard = b.Guard
	return timed
}

// bind makes the bucket verify that it is the bucket whose uploads the given ledger records. It
// must be called before the bucket is used.
func (b *MonitoredBucket) bind(l *Ledger) {
	l.doubted.Store(true)
	b.identity = &identity{bucket: b.Timed, ledger: l, location: b.Location, directory: b.Directory, resolving: layout.NewSemaphore()}
}

// ID returns the ID that all nodes with this bucket share, or "" if it is not known.
func (b *MonitoredBucket) ID() string {
	if b.identity == nil {
		return ""
	}
	return b.identity.id()
}

// usedSince returns when this node began to use the bucket. It requires a Shipper.
func (b *MonitoredBucket) usedSince() time.Time { return time.UnixMilli(b.identity.sinceMs.Load()) }

// Markers returns the IDs that nodes may have used for this bucket before they agreed on one. The
// caller must not modify the result.
func (b *MonitoredBucket) Markers() (ids []string) {
	if b.identity != nil {
		ids, _ = b.identity.listed.Load().([]string)
	}
	return ids
}

var errProbeHangs = errors.New("a test write has not finished")

// Failing returns when the bucket started failing and its latest error. The error is nil if the
// bucket is healthy.
func (b *MonitoredBucket) Failing() (since time.Time, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := cmp.Or(b.callErr, b.blockErr); err != nil {
		return b.since, err
	}
	if !b.probeBegan.IsZero() && time.Since(b.probeBegan) > retryEvery && time.Since(b.probed) > 2*probeEvery {
		return b.probeBegan, b.Explain(errProbeHangs)
	}
	return time.Time{}, nil
}

// reachable reports whether no request has failed since the last successful test write.
func (b *MonitoredBucket) reachable() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.callErr == nil
}

// note stores a request error or a block upload error in the given field, and tracks when the
// bucket started failing.
func (b *MonitoredBucket) note(field *error, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.callErr == nil && b.blockErr == nil {
		b.since = time.Now()
	}
	*field = err
}

// noteCall records a failed request, unless the caller canceled it.
func (b *MonitoredBucket) noteCall(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		b.note(&b.callErr, err)
	}
}

// Run periodically checks the bucket with a test write until ctx ends. The failed callback is
// called if the first test write fails.
func (b *MonitoredBucket) Run(ctx context.Context, failed func(error)) {
	if err := b.Probe(ctx); err != nil && ctx.Err() == nil {
		failed(err)
	}
	tick := time.NewTicker(retryEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		b.mu.Lock()
		due := b.callErr != nil || time.Since(b.probed) >= probeEvery
		b.mu.Unlock()
		if due {
			_ = b.Probe(ctx) // the error is stored, and the Failing method returns it
		}
	}
}

// Probe checks the bucket's identity, writes an object, reads it back and deletes it. If deletions
// are forbidden, one object remains for each start of the node.
func (b *MonitoredBucket) Probe(ctx context.Context) error {
	if err := b.probing.Acquire(ctx); err != nil {
		return err
	}
	defer b.probing.Release()
	b.mu.Lock()
	b.probeBegan = time.Now()
	b.mu.Unlock()
	err := b.Explain(b.testWrite(ctx))
	b.noteCall(ctx, err)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.probeBegan = time.Time{}
	if err == nil {
		b.callErr, b.probed = nil, time.Now()
	}
	return err
}

func (b *MonitoredBucket) testWrite(ctx context.Context) error {
	if b.identity != nil {
		if err := b.identity.resolve(ctx); err != nil {
			return err
		}
	}
	// The deletion bypasses b.Timed, so that a forbidden deletion is no failure of the bucket.
	return b.tested.Use(ctx, b.Timed.Bucket, b.probe, func(name string) error {
		return bucket.WriteAndRead(ctx, b.Timed, name, "A test write of muster; it may be deleted. "+rand.Text()+"\n")
	})
}

// CheckIdentity returns an error unless the bucket is currently the same bucket to which this node
// uploaded its earlier blocks.
func (b *MonitoredBucket) CheckIdentity(ctx context.Context) error {
	if b.identity == nil {
		return nil
	}
	err := b.Explain(b.identity.check(ctx))
	b.noteCall(ctx, err)
	return err
}

// admit verifies the bucket's ID before a request, unless the last verification succeeded.
func (b *MonitoredBucket) admit(ctx context.Context) error {
	if b.ID() != "" {
		return nil
	}
	return b.CheckIdentity(ctx)
}

// Upload implements objstore.Bucket.
func (b *MonitoredBucket) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	if err := b.admit(ctx); err != nil {
		return err
	}
	return b.Timed.Upload(ctx, name, r, opts...)
}

// Delete implements objstore.Bucket.
func (b *MonitoredBucket) Delete(ctx context.Context, name string) error {
	if err := b.admit(ctx); err != nil {
		return err
	}
	return b.Timed.Delete(ctx, name)
}

// Iter implements objstore.Bucket.
func (b *MonitoredBucket) Iter(ctx context.Context, dir string, f func(string) error, opts ...objstore.IterOption) error {
	if err := b.admit(ctx); err != nil {
		return err
	}
	return b.Timed.Iter(ctx, dir, f, opts...)
}

// IterWithAttributes implements objstore.Bucket.
func (b *MonitoredBucket) IterWithAttributes(ctx context.Context, dir string, f func(objstore.IterObjectAttributes) error, opts ...objstore.IterOption) error {
	if err := b.CheckIdentity(ctx); err != nil {
		return err
	}
	return b.Timed.IterWithAttributes(ctx, dir, f, opts...)
}

// Get implements objstore.Bucket.
func (b *MonitoredBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	if err := b.admit(ctx); err != nil {
		return nil, err
	}
	return b.Timed.Get(ctx, name)
}
