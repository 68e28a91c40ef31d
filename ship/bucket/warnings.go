package bucket

import (
	"strings"

	"github.com/thanos-io/objstore"
	"github.com/thanos-io/objstore/exthttp"
	"github.com/thanos-io/objstore/providers/s3"
	"go.yaml.in/yaml/v2"
)

// ConfigWarnings describes the fields of a bucket configuration that the S3 client accepts but does
// not use. It omits the values, which may be secrets. Open reports invalid configurations.
func ConfigWarnings(conf []byte) (lines []string) {
	var file struct {
		Type   string    `yaml:"type"`
		Config s3.Config `yaml:"config"`
	}
	_ = yaml.Unmarshal(conf, &file) // a value with a unit, such as part_size: 64MiB, does not stop the decoder
	if !strings.EqualFold(file.Type, string(objstore.S3)) {
		return nil
	}
	check := func(unused bool, field, condition string) {
		if unused {
			lines = append(lines, "the bucket's "+field+" has no effect "+condition)
		}
	}
	c, sse := file.Config, file.Config.SSEConfig
	check(sse.KMSKeyID != "" && sse.Type != s3.SSEKMS, "sse_config.kms_key_id", "without sse_config.type SSE-KMS")
	check(len(sse.KMSEncryptionContext) > 0 && sse.Type != s3.SSEKMS, "sse_config.kms_encryption_context", "without sse_config.type SSE-KMS")
	check(sse.EncryptionKey != "" && sse.Type != s3.SSEC, "sse_config.encryption_key", "without sse_config.type SSE-C")
	check(c.SessionToken != "" && c.AccessKey == "", "session_token", "without access_key")
	check(c.Insecure && c.HTTPConfig.TLSConfig != exthttp.TLSConfig{}, "http_config.tls_config", "with insecure: true, which selects plain HTTP")
	return lines
}
