package bucket

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/thanos-io/objstore"
	"go.yaml.in/yaml/v2"

	"github.com/muster-metrics/muster/cluster/redact"
)

// bucketConfig is Thanos' object storage configuration. Only the provider parses Config, so that
// its secrets are never printed.
type bucketConfig struct {
	Type   string `yaml:"type"`
	Config any    `yaml:"config"`
	Prefix string `yaml:"prefix"`
}

// ErrType is returned for a configuration with an unknown bucket type.
var ErrType = errors.New("unknown bucket type")

// EmptyConfig returns a zero-valued configuration for the bucket type in conf. Its field types
// describe the expected type of each setting.
func EmptyConfig(conf []byte) any {
	var c bucketConfig
	if yaml.Unmarshal(conf, &c) != nil {
		return nil
	}
	p, _ := providerOf(c.Type)
	return bucketConfig{Config: p.config}
}

// Open opens the bucket of a configuration in Thanos' format: `type: S3` or another,
// `config:` as Thanos documents it for that type, and `prefix:`, a folder inside the
// bucket. It does not use the network. log and reg may be nil.
func Open(conf []byte, log *slog.Logger, reg prometheus.Registerer) (objstore.Bucket, error) {
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	var c bucketConfig
	if err := yaml.UnmarshalStrict(conf, &c); err != nil {
		return nil, fmt.Errorf("read bucket configuration: %w", err)
	}
	inner, err := configOf(conf, c.Config)
	if err != nil {
		return nil, fmt.Errorf("read bucket configuration: %w", err)
	}

	p, known := providerOf(c.Type)
	switch {
	case c.Type == "":
		return nil, fmt.Errorf("%w: no type given; known are %s", ErrType, knownTypes())
	case !known && strings.EqualFold(c.Type, string(objstore.GCS)):
		return nil, fmt.Errorf("%w GCS in this build: use the packages, the image or `make build TAGS=gcs`", ErrType)
	case !known:
		return nil, fmt.Errorf("%w %q; known are %s", ErrType, c.Type, knownTypes())
	}
	open := p.open
	if p.connects != "" {
		open = p.openLate
	}
	proxy := &proxyUse{}
	secrets := redact.InConfig(conf)
	bucket, err := open(inner, kitLog{log, secrets}, proxy)
	if err != nil {
		return nil, fmt.Errorf("open %s bucket: %w", strings.ToUpper(c.Type), secrets.Error(err))
	}
	out := configuredBucket{proxy: proxy, secrets: secrets}
	if f, isFolder := bucket.(*folder); isFolder {
		out.directory = f.root
	}
	bucket = objstore.NewPrefixedBucket(bucket, c.Prefix)
	if reg != nil {
		reg = prometheus.WrapRegistererWithPrefix("thanos_", reg) // metric names that Thanos' dashboards expect
	}
	out.Bucket = objstore.WrapWithMetrics(bucket, reg, bucket.Name())
	out.location = locationOf(bucket, c.Prefix, inner)
	return out, nil
}

// locationOf returns a hash of the settings that locate a bucket. It changes if the operator
// configures a different bucket, but not if credentials or timeouts change.
func locationOf(bucket objstore.Bucket, prefix string, conf []byte) string {
	var c map[string]any
	_ = yaml.Unmarshal(conf, &c) // the provider has already validated the configuration
	parts := []string{string(bucket.Provider()), bucket.Name(), strings.Trim(prefix, objstore.DirDelim)}
	for _, key := range []string{"endpoint", "storage_account", "auth_url", "app_id", "region", "region_name"} {
		text, _ := c[key].(string)
		parts = append(parts, text)
	}
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Appendf(nil, "%q", parts)))
}

// configOf extracts the `config` section for the provider. It preserves line numbers, so that the
// provider's errors refer to the original file.
func configOf(conf []byte, config any) ([]byte, error) {
	if at := blockConfig.FindIndex(conf); at != nil {
		block := conf[at[1]:]
		if end := topLevelKey.FindIndex(block); end != nil {
			block = block[:end[0]]
		}
		inner := append(bytes.Repeat([]byte("\n"), bytes.Count(conf[:at[1]], []byte("\n"))), block...)
		if yaml.Unmarshal(inner, new(any)) == nil {
			return inner, nil
		}
	}
	return yaml.Marshal(config) // re-encode the config section if it uses YAML flow style or aliases of other sections
}

var (
	blockConfig = regexp.MustCompile(`(?m)^config:[ \t]*(#.*)?\r?\n`)
	topLevelKey = regexp.MustCompile(`(?m)^[a-z]`)
)

// checkEndpoint refuses an endpoint that is a URL, because the MinIO client's error for it is
// unclear.
func checkEndpoint(inner []byte) error {
	var c struct {
		Endpoint string `yaml:"endpoint"`
	}
	if yaml.Unmarshal(inner, &c) == nil && strings.Contains(c.Endpoint, "://") {
		return fmt.Errorf("endpoint %q: want HOST:PORT without http:// or https://; insecure: true means http", c.Endpoint)
	}
	return nil
}

// kitLog is a go-kit logger that forwards the log lines of the object storage clients to slog, without secrets.
type kitLog struct {
	log     *slog.Logger
	secrets redact.Secrets
}

// Log implements go-kit's Logger.
func (k kitLog) Log(keyvals ...any) error {
	level, msg := slog.LevelInfo, "bucket"
	var args []any
	for i := 0; i+1 < len(keyvals); i += 2 {
		key, val := fmt.Sprint(keyvals[i]), keyvals[i+1]
		switch key {
		case "msg":
			msg = fmt.Sprint(val)
		case "level":
			if err := level.UnmarshalText(fmt.Append(nil, val)); err != nil {
				args = append(args, key, val)
			}
		default:
			args = append(args, key, val)
		}
	}
	if !k.log.Enabled(context.Background(), level) {
		return nil
	}
	for i := 1; i < len(args); i += 2 {
		args[i] = k.secrets.Text(fmt.Sprint(args[i]))
	}
	k.log.Log(context.Background(), level, k.secrets.Text(msg), args...)
	return nil
}
