package bucket

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBucketFieldsWithoutEffectGetAWarning(t *testing.T) {
	for fields, want := range map[string]string{
		"sse_config: {kms_key_id: secret}":                                         "sse_config.kms_key_id has no effect without sse_config.type SSE-KMS",
		"sse_config: {type: SSE-S3, kms_encryption_context: {a: secret}}":          "sse_config.kms_encryption_context has no effect",
		"sse_config: {type: SSE-KMS, kms_key_id: k, encryption_key: f}":            "sse_config.encryption_key has no effect",
		"session_token: secret":                                                    "session_token has no effect without access_key",
		"insecure: true, http_config: {tls_config: {ca_file: f}}":                  "http_config.tls_config has no effect with insecure: true",
		"sse_config: {type: SSE-KMS, kms_key_id: k}":                               "",
		"access_key: a, session_token: t, http_config: {tls_config: {ca_file: f}}": "",
		// Thanos' documentation lists every field with its zero value.
		`insecure: true, sse_config: {type: "", kms_key_id: "", kms_encryption_context: {}}, http_config: {tls_config: {ca_file: ""}}`: "",
	} {
		got := strings.Join(ConfigWarnings([]byte("type: s3\nconfig: {"+fields+"}")), "\n")
		require.Equal(t, want == "", got == "", "%s: %s", fields, got)
		require.Contains(t, got, want)
		require.NotContains(t, got, "secret")
	}
	require.Empty(t, ConfigWarnings(nil))
}
