package bucket

import (
	"cmp"
	"context"
	"errors"
	"io"
	"reflect"
	"sync"

	"github.com/thanos-io/objstore"
	"go.yaml.in/yaml/v2"
)

// lateBucket opens a bucket lazily, for providers that contact the object store when they open it.
// Opening is retried on each use until it succeeds, so a node can start while its bucket is
// unavailable.
type lateBucket struct {
	provider objstore.ObjProvider
	name     string
	open     func() (objstore.Bucket, error)

	mu      sync.Mutex
	attempt *openAttempt // running or successful attempt to open the bucket; nil if there is none
}

// openAttempt is one attempt to open a bucket. Its result is valid once done is closed.
type openAttempt struct {
	done   chan struct{}
	bucket objstore.Bucket
	err    error
}

// openLate validates the configuration and returns a bucket that is opened on first use.
func (p provider) openLate(conf []byte, log kitLog, proxy *proxyUse) (objstore.Bucket, error) {
	if err := yaml.UnmarshalStrict(conf, reflect.New(reflect.TypeOf(p.config)).Interface()); err != nil {
		return nil, err
	}
	var c struct {
		Bucket string `yaml:"bucket"`
		Azure  string `yaml:"container"`
		Swift  string `yaml:"container_name"`
	}
	if err := yaml.Unmarshal(conf, &c); err != nil {
		return nil, err
	}
	name := cmp.Or(c.Bucket, c.Azure, c.Swift)
	if name == "" {
		return nil, errors.New("the configuration has no bucket name")
	}
	return &lateBucket{provider: p.connects, name: name, open: func() (objstore.Bucket, error) { return p.open(conf, log, proxy) }}, nil
}

// opened returns the underlying bucket, opening it if necessary.
func (b *lateBucket) opened(ctx context.Context) (objstore.Bucket, error) {
	b.mu.Lock()
	a := b.attempt
	if a == nil {
		a = &openAttempt{done: make(chan struct{})}
		b.attempt = a
		go func() { // opening the bucket continues even if ctx is canceled
			defer close(a.done)
			if a.bucket, a.err = b.open(); a.err != nil {
				b.mu.Lock()
				b.attempt = nil
				b.mu.Unlock()
			}
		}()
	}
	b.mu.Unlock()
	select {
	case <-a.done:
		return a.bucket, a.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// now returns the underlying bucket, or nil if it is not open yet.
func (b *lateBucket) now() objstore.Bucket {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.attempt == nil {
		return nil
	}
	select {
	case <-b.attempt.done:
		return b.attempt.bucket
	default:
		return nil
	}
}

func (b *lateBucket) Provider() objstore.ObjProvider { return b.provider }
func (b *lateBucket) Name() string                   { return b.name }

func (b *lateBucket) Close() error {
	if open := b.now(); open != nil {
		return open.Close()
	}
	return nil
}

// SupportedIterOptions returns the options that all providers support.
func (b *lateBucket) SupportedIterOptions() []objstore.IterOptionType {
	if open := b.now(); open != nil {
		return open.SupportedIterOptions()
	}
	return []objstore.IterOptionType{objstore.Recursive}
}

// SupportedObjectUploadOptions returns no option until the bucket is open.
func (b *lateBucket) SupportedObjectUploadOptions() []objstore.ObjectUploadOptionType {
	if open := b.now(); open != nil {
		return open.SupportedObjectUploadOptions()
	}
	return nil
}

func (b *lateBucket) IsConditionNotMetErr(err error) bool {
	open := b.now()
	return open != nil && open.IsConditionNotMetErr(err)
}

func (b *lateBucket) IsObjNotFoundErr(err error) bool {
	open := b.now()
	return open != nil && open.IsObjNotFoundErr(err)
}

func (b *lateBucket) IsAccessDeniedErr(err error) bool {
	open := b.now()
	return open != nil && open.IsAccessDeniedErr(err)
}

func (b *lateBucket) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	open, err := b.opened(ctx)
	if err != nil {
		return err
	}
	return open.Upload(ctx, name, r, opts...)
}

func (b *lateBucket) Delete(ctx context.Context, name string) error {
	open, err := b.opened(ctx)
	if err != nil {
		return err
	}
	return open.Delete(ctx, name)
}

func (b *lateBucket) Iter(ctx context.Context, dir string, f func(string) error, opts ...objstore.IterOption) error {
	open, err := b.opened(ctx)
	if err != nil {
		return err
	}
	return open.Iter(ctx, dir, f, opts...)
}

func (b *lateBucket) IterWithAttributes(ctx context.Context, dir string, f func(objstore.IterObjectAttributes) error, opts ...objstore.IterOption) error {
	open, err := b.opened(ctx)
	if err != nil {
		return err
	}
	return open.IterWithAttributes(ctx, dir, f, opts...)
}

func (b *lateBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	open, err := b.opened(ctx)
	if err != nil {
		return nil, err
	}
	return open.Get(ctx, name)
}

func (b *lateBucket) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	open, err := b.opened(ctx)
	if err != nil {
		return nil, err
	}
	return open.GetRange(ctx, name, off, length)
}

func (b *lateBucket) Exists(ctx context.Context, name string) (bool, error) {
	open, err := b.opened(ctx)
	if err != nil {
		return false, err
	}
	return open.Exists(ctx, name)
}

func (b *lateBucket) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	open, err := b.opened(ctx)
	if err != nil {
		return objstore.ObjectAttributes{}, err
	}
	return open.Attributes(ctx, name)
}
