package bucket

import (
	"context"
	"io"

	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/cluster/redact"
)

// configuredBucket is the result of Open. It removes secrets from the provider's errors, and has the parts of the
// configuration that NewTimed needs.
type configuredBucket struct {
	objstore.Bucket
	location  string
	directory string
	proxy     *proxyUse
	secrets   redact.Secrets
}

// clean prepares a provider's error for users.
func (b configuredBucket) clean(err error) error { return b.secrets.Error(withAzureCodeFirst(err)) }

func (b configuredBucket) Upload(ctx context.Context, name string, r io.Reader, opts ...objstore.ObjectUploadOption) error {
	return b.clean(b.Bucket.Upload(ctx, name, r, opts...))
}

func (b configuredBucket) Delete(ctx context.Context, name string) error {
	return b.clean(b.Bucket.Delete(ctx, name))
}

func (b configuredBucket) Iter(ctx context.Context, dir string, f func(string) error, opts ...objstore.IterOption) error {
	return b.clean(b.Bucket.Iter(ctx, dir, f, opts...))
}

func (b configuredBucket) IterWithAttributes(ctx context.Context, dir string, f func(objstore.IterObjectAttributes) error, opts ...objstore.IterOption) error {
	return b.clean(b.Bucket.IterWithAttributes(ctx, dir, f, opts...))
}

func (b configuredBucket) Exists(ctx context.Context, name string) (bool, error) {
	found, err := b.Bucket.Exists(ctx, name)
	return found, b.clean(err)
}

func (b configuredBucket) Attributes(ctx context.Context, name string) (objstore.ObjectAttributes, error) {
	attrs, err := b.Bucket.Attributes(ctx, name)
	return attrs, b.clean(err)
}

func (b configuredBucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.redactBody(b.Bucket.Get(ctx, name))
}

func (b configuredBucket) GetRange(ctx context.Context, name string, off, length int64) (io.ReadCloser, error) {
	return b.redactBody(b.Bucket.GetRange(ctx, name, off, length))
}

func (b configuredBucket) Close() error { return b.clean(b.Bucket.Close()) }

func (b configuredBucket) IsObjNotFoundErr(err error) bool {
	return b.Bucket.IsObjNotFoundErr(redact.Original(err))
}

func (b configuredBucket) IsAccessDeniedErr(err error) bool {
	return b.Bucket.IsAccessDeniedErr(redact.Original(err))
}

func (b configuredBucket) redactBody(body io.ReadCloser, err error) (io.ReadCloser, error) {
	if err != nil {
		return nil, b.clean(err)
	}
	return redactedBody{body, b.clean}, nil
}

// redactedBody is the content of an object. Providers send further requests while it is read.
type redactedBody struct {
	body  io.ReadCloser
	clean func(error) error
}

func (r redactedBody) Read(p []byte) (int, error) {
	n, err := r.body.Read(p)
	if err == io.EOF { // callers compare it with ==
		return n, err
	}
	return n, r.clean(err)
}

func (r redactedBody) Close() error { return r.clean(r.body.Close()) }
