package bucket

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestProvidersErrorsAreClassified(t *testing.T) {
	for text, want := range map[string]string{
		"Access Denied. (AccessDenied)":                                    "unreadable",
		"arn:aws:kms:eu:1:key/k is disabled. (KMS.DisabledException)":      "unreadable",
		"RESPONSE 403: ERROR CODE: AuthorizationPermissionMismatch":        "unreadable",
		"RESPONSE 403: ERROR CODE: InsufficientAccountPermissions":         "unreadable",
		"RESPONSE 409: ERROR CODE: BlobArchived":                           "unreadable",
		"googleapi: Error 403: no storage.objects.get access":              "unreadable",
		"rpc error: code = PermissionDenied":                               "unreadable",
		"open /b/muster/uploads/c/ratelimit/1.json: permission denied":     "unreadable",
		"You have exceeded the rate at which you may call KMS.":            "passing",
		"(KMS.ThrottlingException)":                                        "passing",
		"(KMS.KMSInternalException)":                                       "passing",
		"(KMS.KeyUnavailableException)":                                    "passing",
		"RESPONSE 503: ERROR CODE: ServerBusy":                             "passing",
		"googleapi: Error 429: over the bandwidth quota":                   "passing",
		`Get "https://s3/b/muster/uploads/c/kms/1.json": connection reset`: "passing",
		"googleapi: Error 403: quotaExceeded":                              "full",
		"(XMinioAdminBucketQuotaExceeded)":                                 "full",
		"write /b/x: no space left on device":                              "full",
	} {
		require.Equal(t, want == "unreadable", IsUnreadable(errors.New(text)), text)
		require.Equal(t, want == "full", IsFull(errors.New(text)), text)
	}
}

// rateLimited allows one change of an object per interval.
type rateLimited struct {
	objstore.Bucket
	interval time.Duration
	changed  map[string]time.Time
}

var errObjectRate = errors.New("googleapi: Error 429: The object b/x exceeded the rate limit for object mutation operations")

func (b *rateLimited) change(name string, request func() error) error {
	if time.Since(b.changed[name]) < b.interval {
		return errObjectRate
	}
	b.changed[name] = time.Now()
	return request()
}

func (b *rateLimited) Upload(ctx context.Context, name string, r io.Reader, _ ...objstore.ObjectUploadOption) error {
	content, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	return b.change(name, func() error { return b.Bucket.Upload(ctx, name, strings.NewReader(string(content))) })
}

func (b *rateLimited) Delete(ctx context.Context, name string) error {
	return b.change(name, func() error { return b.Bucket.Delete(ctx, name) })
}

func TestChangesOfOneObjectWaitForItsRateLimit(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		limited, failures := &rateLimited{objstore.NewInMemBucket(), time.Second, map[string]time.Time{}}, 0
		b := NewTimed(limited, func(context.Context, error) { failures++ })
		require.NoError(t, WriteAndRead(t.Context(), b, "record", "uploading"))
		require.NoError(t, WriteAndRead(t.Context(), b, "record", "uploaded"))
		require.NoError(t, b.Delete(t.Context(), "record"))
		require.Zero(t, failures)

		limited.interval = time.Hour
		require.ErrorIs(t, WriteAndRead(t.Context(), b, "record", "refused"), errObjectRate)
		require.Equal(t, 1, failures)
	})
}
