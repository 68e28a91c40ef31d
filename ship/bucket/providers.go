package bucket

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	bcelog "github.com/baidubce/bce-sdk-go/util/log"
	"github.com/thanos-io/objstore"
	"github.com/thanos-io/objstore/providers/azure"
	"github.com/thanos-io/objstore/providers/bos"
	"github.com/thanos-io/objstore/providers/cos"
	"github.com/thanos-io/objstore/providers/filesystem"
	"github.com/thanos-io/objstore/providers/obs"
	"github.com/thanos-io/objstore/providers/oci"
	"github.com/thanos-io/objstore/providers/oss"
	"github.com/thanos-io/objstore/providers/s3"
	"github.com/thanos-io/objstore/providers/swift"
	"go.yaml.in/yaml/v2"
)

// provider opens the buckets of one type.
type provider struct {
	// config is the zero value of the provider's configuration type.
	config any
	open   func(conf []byte, log kitLog, proxy *proxyUse) (objstore.Bucket, error)
	// connects is set to the provider's name if opening a bucket contacts the object store or
	// the instance metadata service, and is empty otherwise. If it is set, buckets are opened on first
	// use.
	connects objstore.ObjProvider
}

// component is the name by which this program identifies itself to object stores.
const component = "muster"

var providers = map[objstore.ObjProvider]provider{
	objstore.FILESYSTEM: {config: filesystem.Config{}, open: func(conf []byte, _ kitLog, _ *proxyUse) (objstore.Bucket, error) {
		return openFolder(conf)
	}},
	objstore.S3: {config: s3.Config{}, open: func(conf []byte, log kitLog, proxy *proxyUse) (objstore.Bucket, error) {
		if err := checkEndpoint(conf); err != nil {
			return nil, err
		}
		return s3.NewBucket(log, conf, component, func(next http.RoundTripper) http.RoundTripper { return withS3Reasons(proxy.watch(next)) })
	}},
	objstore.AZURE: {config: azure.Config{}, connects: objstore.AZURE, open: func(conf []byte, log kitLog, proxy *proxyUse) (objstore.Bucket, error) {
		return azure.NewBucket(log, conf, component, proxy.watch)
	}},
	objstore.SWIFT: {config: swift.Config{}, connects: objstore.SWIFT, open: func(conf []byte, log kitLog, proxy *proxyUse) (objstore.Bucket, error) {
		return withCancellation(swift.NewContainer(log, conf, proxy.watch))
	}},
	objstore.COS: {config: cos.Config{}, open: func(conf []byte, log kitLog, proxy *proxyUse) (objstore.Bucket, error) {
		return withCancellation(cos.NewBucket(log, conf, component, proxy.watch))
	}},
	objstore.ALIYUNOSS: {config: oss.Config{}, open: func(conf []byte, log kitLog, _ *proxyUse) (objstore.Bucket, error) {
		return withCancellation(oss.NewBucket(log, conf, component, nil)) // no proxy tracking: wrapping the transport would make this provider use a proxy
	}},
	objstore.OCI: {config: oci.Config{}, connects: objstore.OCI, open: func(conf []byte, log kitLog, proxy *proxyUse) (objstore.Bucket, error) {
		return oci.NewBucket(log, conf, proxy.watch)
	}},
	objstore.OBS: {config: obs.Config{}, open: func(conf []byte, log kitLog, proxy *proxyUse) (objstore.Bucket, error) {
		// The OBS provider's HTTP transport cannot be wrapped, so its proxy is determined from the
		// configured endpoint.
		var c obs.Config
		if yaml.Unmarshal(conf, &c) == nil {
			if !strings.Contains(c.Endpoint, "://") {
				c.Endpoint = "https://" + c.Endpoint
			}
			if endpoint, err := url.Parse(c.Endpoint); err == nil {
				proxy.note(&http.Request{URL: endpoint})
			}
		}
		return withCancellation(obs.NewBucket(log, conf))
	}},
	objstore.BOS: {config: bos.Config{}, open: func(conf []byte, log kitLog, _ *proxyUse) (objstore.Bucket, error) {
		return withCancellation(bos.NewBucket(log, conf, component))
	}},
}

func init() {
	bcelog.Close() // the BOS library's logger runs a goroutine even though it writes nothing
	// A mistyped name must not create a container, which would pass for an empty bucket.
	azure.DefaultConfig.StorageCreateContainer = false
}

// providerOf returns the provider for a configuration's bucket type.
func providerOf(kind string) (provider, bool) {
	p, ok := providers[objstore.ObjProvider(strings.ToUpper(strings.TrimSpace(kind)))]
	return p, ok
}

// knownTypes returns the supported bucket types as text for error messages.
func knownTypes() string {
	var names []string
	for _, name := range slices.Sorted(maps.Keys(providers)) {
		names = append(names, string(name))
	}
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " and " + names[last]
}
