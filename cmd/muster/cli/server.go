package cli

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	promconfig "github.com/prometheus/common/config"
	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"
	"golang.org/x/net/http/httpguts"

	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/api/tenancy"
	"github.com/muster-metrics/muster/api/tlsconfig"
	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/bootstrap"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/cmd/muster/server/datadir"
	"github.com/muster-metrics/muster/cmd/muster/server/memlimit"
	"github.com/muster-metrics/muster/cmd/muster/server/tracing"
)

// serverFlags returns the flags that configure a single node. Cluster-wide options are settings in
// the control state instead.
func serverFlags() []cli.Flag {
	flags := []cli.Flag{
		&cli.StringFlag{Name: "remote-write.address", Value: "0.0.0.0:19291", Usage: "listen address for tenants: remote write, OTLP and tenant queries"},
		&cli.StringFlag{Name: "http.address", Value: "0.0.0.0:10902", Usage: "listen address for operators: metrics, health, admin API and cross-tenant queries"},
		&cli.StringFlag{Name: "grpc.address", Value: "0.0.0.0:10901", Usage: "listen address for Thanos: StoreAPI and writes from routers"},
		&cli.StringFlag{Name: "peer.address", Value: "0.0.0.0:19391", Usage: "listen address for other nodes"},
		&cli.StringFlag{Name: "advertise-address", Usage: "host at which other nodes reach this node; HOST:PORT if the port differs from --peer.address", DefaultText: "first private address, else first public address"},
		&cli.StringFlag{Name: "otlp.grpc-address", Usage: "listen address for OTLP over gRPC, such as :4317", DefaultText: "disabled"},
		&cli.StringFlag{Name: "node-name", Usage: "name of this node", DefaultText: "host name"},
		&cli.StringFlag{Name: "zone", Usage: "failure zone of this node"},
		&cli.StringFlag{Name: "objstore.config", Usage: "object storage configuration, in Thanos' YAML format", DefaultText: "blocks are not uploaded"},
		&cli.StringFlag{Name: "objstore.config-file", Usage: "file containing --objstore.config"},
		&cli.StringFlag{Name: "bucket.cache-size", Usage: "disk space for the parts of blocks that queries read from the bucket, such as 50GiB", DefaultText: "10GiB, at most a tenth of the disk"},
		&cli.StringSliceFlag{Name: "store-gateway.address", Usage: "HOST:PORT of the Thanos Store Gateways through which queries read the bucket; comma-separated gateways serve parts of the bucket, and A|B the same blocks", DefaultText: "none"},
		&cli.DurationFlag{Name: "store-gateway.timeout", Value: history.DefaultTimeout, Usage: "how long a query waits for a Store Gateway's next message"},
		&cli.BoolFlag{Name: "store-gateway.all-clusters", Usage: "also read the blocks that other muster clusters uploaded for a tenant of the same name, with or without a Store Gateway"},
		&cli.BoolFlag{Name: "store-gateway.tls", Usage: "use TLS for the Store Gateways; implied by the other --store-gateway.tls flags"},
		&cli.StringFlag{Name: "store-gateway.tls-ca", Usage: "CA file to verify the Store Gateways", DefaultText: "the system's CAs"},
		&cli.StringFlag{Name: "store-gateway.tls-cert", Usage: "client certificate file for the Store Gateways"},
		&cli.StringFlag{Name: "store-gateway.tls-key", Usage: "key file for --store-gateway.tls-cert"},
		&cli.StringFlag{Name: "store-gateway.tls-server-name", Usage: "name in the Store Gateways' certificates", DefaultText: "the host of each address"},
		&cli.StringSliceFlag{Name: "alertmanager.url", Usage: "URL of an Alertmanager for the alerts of all tenants, such as http://10.0.0.5:9093; repeat it for each Alertmanager", DefaultText: "alerts are not sent"},
		&cli.StringFlag{Name: "alertmanager.config-file", Usage: "file that maps names to Prometheus alerting sections with static targets; a tenant uses the section in its rules.alertmanager, or default"},
		&cli.DurationFlag{Name: "tsdb.block-duration", Value: 2 * time.Hour, Usage: "time range of a block; at least 10s, for tests"},
		&cli.StringFlag{Name: "tsdb.retention.size", Usage: "size of this node's blocks and WALs, such as 500GiB, above which it deletes the oldest blocks of its largest tenants; with a bucket, only uploaded blocks", DefaultText: "no limit"},
		&cli.StringFlag{Name: "tenant-header", Value: "THANOS-TENANT", Usage: "header that identifies the tenant when tenant_auth is header"},
		&cli.DurationFlag{Name: "write-quorum-timeout", Value: 5 * time.Second, Usage: "how long a write waits for its quorum"},
		&cli.DurationFlag{Name: "query.log-slower-than", Value: 10 * time.Second, Usage: "log queries that take longer than this; 0 disables the log"},
		&cli.StringFlag{Name: "max-request-bytes", Value: "32MiB", Usage: "maximum compressed request size"},
		&cli.StringFlag{Name: "max-decoded-bytes", Value: "128MiB", Usage: "maximum decompressed request size"},
		&cli.StringFlag{Name: "memory-budget", Usage: "memory target, such as 8GiB or 50%; the node refuses writes before it reaches it, but can exceed it briefly", DefaultText: "80% of container or machine memory"},
		&cli.StringFlag{Name: "grpc.tls", Value: "on", Usage: "TLS on --grpc.address: on requires client certificates from the cluster; off serves only trusted_networks"},
		&cli.StringFlag{Name: "grpc.tls-cert", Usage: "certificate file for --grpc.address, instead of the node's own certificate"},
		&cli.StringFlag{Name: "grpc.tls-key", Usage: "key file for --grpc.tls-cert"},
		&cli.StringFlag{Name: "grpc.tls-client-ca", Usage: "CA file to verify client certificates, for --grpc.tls-cert"},
		&cli.StringFlag{Name: "web.config.file", Usage: "TLS configuration for --remote-write.address, --http.address and --otlp.grpc-address, in Prometheus' exporter toolkit format; tenants must then use TLS", DefaultText: "the node's certificate"},
		&cli.StringSliceFlag{Name: "trusted-networks", Usage: "comma-separated addresses and networks that a new or upgraded cluster adds to its setting trusted_networks", DefaultText: "only loopback, or after an upgrade the private ranges"},
		&cli.StringFlag{Name: "web.cors.origin", Usage: "regular expression for the whole origin of web pages that may query --remote-write.address; .* allows all", DefaultText: "none"},
		&cli.StringFlag{Name: "tracing.config", Usage: "configuration for tracing writes, in Thanos' YAML format with type OTLP", DefaultText: "no traces"},
		&cli.StringFlag{Name: "tracing.config-file", Usage: "file containing --tracing.config"},
		&cli.StringFlag{Name: "log.level", Value: "info", Usage: "debug, info, warn or error"},
		&cli.StringFlag{Name: "log.format", Value: "logfmt", Usage: "logfmt or json"},
		&cli.BoolFlag{Name: "init", Usage: "create a cluster on first start, unless a --join node belongs to one or is creating one; ignored if this node is already a member"},
		&cli.BoolFlag{Name: "init-single", Usage: "like --init, but the new cluster accepts writes at once: it has replication factor 1, and tenant_auth=header, with which this machine needs no tokens"},
		&cli.StringSliceFlag{Name: "join", Usage: "comma-separated nodes (HOST or HOST:PORT) to join on first start; later used to find the cluster if all addresses have changed"},
		&cli.StringFlag{Name: "join-token-file", Usage: "file with the join token for --join; the node waits for it to appear"},
		&cli.StringFlag{Name: "cluster-secret-file", Usage: "file with the shared secret that lets the --join nodes form a cluster or admit this node; see muster secret new"},
		&cli.IntFlag{Name: "bootstrap-expect", Usage: "number of nodes that together create a cluster if none exists", DefaultText: "never create a cluster"},
	}
	for _, f := range flags {
		setVariable(f)
	}
	return flags
}

func serverCommand(std stdio) *cli.Command {
	return &cli.Command{
		Name:   "server",
		Usage:  "run a node",
		Flags:  serverFlags(),
		Action: func(c *cli.Context) error { return runServer(c, std) },
	}
}

// lockFailure adds a next step to the error if another process is using a port or the data
// directory.
func lockFailure(err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return &failure{Code: exitFailed, Text: err.Error(), cause: err, Next: "stop the program that uses the port, or set the flag to another port"}
	}
	var in *datadir.InUseError
	if !errors.As(err, &in) {
		return err
	}
	f := &failure{Code: exitFailed, Text: in.Error(), cause: err, Next: "stop that server, or choose another --data-dir"}
	if in.Owner.PID == 0 {
		return f
	}
	if !in.Owner.Since.IsZero() {
		f.Since = in.Owner.Since.UTC().Format(time.RFC3339)
	}
	f.Next = fmt.Sprintf("stop that server (systemctl stop muster, or kill %d), or choose another --data-dir", in.Owner.PID)
	return f
}

// ServerConfig returns the configuration that the flags of `muster server` describe.
func ServerConfig(c *cli.Context, log *slog.Logger) (server.Config, error) {
	cfg := server.Config{
		DataDir: dataDir(c), Name: c.String("node-name"), Zone: c.String("zone"), Advertise: c.String("advertise-address"),
		Write: c.String("remote-write.address"), HTTP: c.String("http.address"), GRPC: c.String("grpc.address"), Peer: c.String("peer.address"), OTLP: c.String("otlp.grpc-address"),
		BlockDuration: c.Duration("tsdb.block-duration"), TenantHeader: c.String("tenant-header"),
		QuorumTimeout: c.Duration("write-quorum-timeout"), WebConfig: c.String("web.config.file"), SlowQuery: c.Duration("query.log-slower-than"),
		StoreTLS: server.StoreTLS{Mode: c.String("grpc.tls"), Cert: c.String("grpc.tls-cert"), Key: c.String("grpc.tls-key"), ClientCA: c.String("grpc.tls-client-ca")},
		Init:     c.Bool("init") || c.Bool("init-single"), InitSingle: c.Bool("init-single"),
		JoinTokenFile: c.String("join-token-file"), SecretFile: c.String("cluster-secret-file"), Expect: c.Int("bootstrap-expect"), Version: c.App.Version, Log: log,
	}
	for _, v := range unknownVariables(c.App) {
		log.Warn("unknown environment variable", "variable", v.name, "similar", v.similar)
	}
	var err error
	if cfg.Name == "" {
		if cfg.Name, err = os.Hostname(); err != nil {
			return cfg, fmt.Errorf("--node-name is not set and the host name is unavailable: %w", err)
		}
	}
	if cfg.TenantHeader, err = headerName(cfg.TenantHeader); err != nil {
		return cfg, fmt.Errorf("--tenant-header %w", err)
	}
	if cfg.CORSOrigins, err = tenancy.ParseOrigins(c.String("web.cors.origin")); err != nil {
		return cfg, fmt.Errorf("--web.cors.origin: %w", err)
	}
	if cfg.TrustedNetworks, err = trustedNetworks(c); err != nil {
		return cfg, err
	}
	if err = splitAdvertised(&cfg); err != nil {
		return cfg, fmt.Errorf("--advertise-address: %w", err)
	}
	if cfg.Advertise == "" {
		if cfg.Advertise, err = advertisedAddress(cfg.Log); err != nil {
			return cfg, err
		}
	}
	if err = checkDurations(&cfg); err != nil {
		return cfg, err
	}
	if cfg.MaxRequestBytes, err = bytesOf(c, "max-request-bytes"); err != nil {
		return cfg, err
	}
	if cfg.MaxDecodedBytes, err = bytesOf(c, "max-decoded-bytes"); err != nil {
		return cfg, err
	}
	if cfg.RetentionBytes, err = retentionBytes(c); err != nil {
		return cfg, err
	}
	if cfg.BucketCacheBytes, err = bucketCacheBytes(c); err != nil {
		return cfg, err
	}
	if cfg.MemoryBudget, err = memoryBudget(c); err != nil {
		return cfg, err
	}
	if cfg.Bucket, cfg.BucketSource, err = textOrFile(c, "objstore.config"); err != nil {
		return cfg, err
	}
	if err := tlsconfig.CheckBucketCAs(cfg.Bucket); err != nil {
		return cfg, fmt.Errorf("%s: %w", cfg.BucketSource, err)
	}
	if cfg.StoreGateway, err = storeGatewayConfig(c); err != nil {
		return cfg, err
	}
	traces, source, err := textOrFile(c, "tracing.config")
	if err != nil {
		return cfg, err
	}
	if cfg.Tracing, err = tracing.Parse(traces); err != nil {
		return cfg, fmt.Errorf("%s: %w", source, err)
	}
	if cfg.Join, err = bootstrap.SplitList(flagText(c, "join")); err != nil {
		return cfg, fmt.Errorf("--join: %w", err)
	}
	alertmanagersErr := configureAlertmanagers(c, &cfg)
	return cfg, errors.Join(checkEntry(&cfg), cfg.StoreTLS.Validate(), alertmanagersErr)
}

func checkDurations(cfg *server.Config) error {
	if cfg.BlockDuration < 10*time.Second {
		return fmt.Errorf("--tsdb.block-duration %v: want at least 10s", cfg.BlockDuration)
	}
	if cfg.QuorumTimeout < 0 {
		return fmt.Errorf("--write-quorum-timeout %v: want a non-negative duration, such as 5s", cfg.QuorumTimeout)
	}
	if cfg.SlowQuery < 0 {
		return fmt.Errorf("--query.log-slower-than %v: want a duration such as 10s, or 0 to disable the log", cfg.SlowQuery)
	}
	return nil
}

// trustedNetworks parses --trusted-networks. It returns nil if the flag has no value.
func trustedNetworks(c *cli.Context) ([]string, error) {
	texts := listOf(c, "trusted-networks")
	if len(texts) == 0 {
		return nil, nil
	}
	networks, err := state.ParseNetworks(texts)
	if err != nil {
		return nil, fmt.Errorf("--trusted-networks: %w", err)
	}
	return networks, nil
}

// storeGatewayConfig parses the --store-gateway flags.
func storeGatewayConfig(c *cli.Context) (cfg server.StoreGatewayConfig, err error) {
	if cfg.Shards, err = history.ParseAddresses(c.StringSlice("store-gateway.address")); err != nil {
		return cfg, fmt.Errorf("--store-gateway.address %w", err)
	}
	if cfg.Timeout = c.Duration("store-gateway.timeout"); cfg.Timeout <= 0 {
		return cfg, fmt.Errorf("--store-gateway.timeout %v: want a positive duration, such as 1m", cfg.Timeout)
	}
	cfg.AllClusters = c.Bool("store-gateway.all-clusters")
	files := promconfig.TLSConfig{
		CAFile: c.String("store-gateway.tls-ca"), CertFile: c.String("store-gateway.tls-cert"), KeyFile: c.String("store-gateway.tls-key"),
		ServerName: c.String("store-gateway.tls-server-name"),
	}
	switch on := c.Bool("store-gateway.tls"); {
	case !on && files == promconfig.TLSConfig{}:
		return cfg, nil
	case !on && c.IsSet("store-gateway.tls"):
		return cfg, errors.New("--store-gateway.tls=false cannot be combined with the other --store-gateway.tls flags")
	case len(cfg.Shards) == 0:
		return cfg, errors.New("the --store-gateway.tls flags need --store-gateway.address")
	case (files.CertFile == "") != (files.KeyFile == ""):
		return cfg, errors.New("--store-gateway.tls-cert and --store-gateway.tls-key must be given together")
	}
	if cfg.TLS, err = tlsconfig.Client(files); err != nil {
		return cfg, fmt.Errorf("--store-gateway.tls: %w", err)
	}
	return cfg, nil
}

// checkEntry validates the flags that determine how this node creates or joins a cluster.
func checkEntry(cfg *server.Config) error {
	switch {
	case cfg.Expect < 0:
		return fmt.Errorf("--bootstrap-expect %d: want a non-negative number of nodes", cfg.Expect)
	case cfg.Expect > 0 && cfg.SecretFile == "":
		return errors.New("--bootstrap-expect needs --cluster-secret-file: the nodes authenticate each other with the secret; `muster secret new` creates one")
	case cfg.InitSingle && cfg.SecretFile != "":
		return errors.New("--init-single and --cluster-secret-file cannot be combined: remove --init-single, which only the first start needs")
	case cfg.Init && cfg.SecretFile != "":
		return errors.New("--init and --cluster-secret-file cannot be combined: use --bootstrap-expect 1 for a single-node cluster")
	case len(cfg.Join) > 0 && !cfg.Init && cfg.JoinTokenFile == "" && cfg.SecretFile == "" && !hasCertificate(cfg.DataDir):
		return errors.New("--join needs --join-token-file or --cluster-secret-file because this node is not a cluster member yet")
	case cfg.JoinTokenFile != "" && cfg.SecretFile != "":
		return errors.New("--join-token-file and --cluster-secret-file cannot be combined")
	}
	return nil
}

// hasCertificate reports whether the data directory contains a node certificate, which means that
// the node belongs to a cluster.
func hasCertificate(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "pki", "node.pem"))
	return err == nil
}

// headerName validates an HTTP header name, after trimming the colon and spaces that users may have
// copied with it.
func headerName(text string) (string, error) {
	name := strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(text), ":"))
	if !httpguts.ValidHeaderFieldName(name) {
		return "", fmt.Errorf("%q: want a header name, such as THANOS-TENANT", text)
	}
	return name, nil
}

// bytesOf parses the named flag as a positive size in bytes.
func bytesOf(c *cli.Context, flag string) (int64, error) {
	n, err := usertext.Size(c.String(flag))
	if err != nil || n <= 0 {
		return 0, fmt.Errorf("--%s %q: want a size such as 32MiB", flag, c.String(flag))
	}
	return n, nil
}

// bucketCacheBytes returns the value of --bucket.cache-size in bytes, or 0 for the default.
func bucketCacheBytes(c *cli.Context) (int64, error) {
	text := c.String("bucket.cache-size")
	if text == "" {
		return 0, nil
	}
	n, err := usertext.Size(text)
	if err != nil || n < 1<<20 {
		return 0, fmt.Errorf("--bucket.cache-size %q: want a size of at least 1MiB, such as 50GiB", text)
	}
	return n, nil
}

// minRetentionBytes is the smallest size limit. A smaller number has probably lost its unit, and would
// delete all old blocks.
const minRetentionBytes = 64 << 10

// retentionBytes returns the value of --tsdb.retention.size in bytes. As in Prometheus, 0 means no limit.
func retentionBytes(c *cli.Context) (int64, error) {
	text := c.String("tsdb.retention.size")
	if text == "" {
		return 0, nil
	}
	n, err := usertext.Size(text)
	if err != nil || n != 0 && n < minRetentionBytes {
		return 0, fmt.Errorf("--tsdb.retention.size %q: want a size with a unit, such as 500GiB, or 0 for no limit", text)
	}
	return n, nil
}

// memoryBudget returns the value of --memory-budget in bytes. The default is 80% of the available
// memory, which leaves room for the page cache and other memory outside the Go heap. It returns 0
// if the available memory is unknown.
func memoryBudget(c *cli.Context) (int64, error) {
	available := memlimit.Available(os.DirFS("/"))
	if !c.IsSet("memory-budget") {
		return available / 5 * 4, nil
	}
	n, err := bytesOf(c, "memory-budget")
	if strings.Contains(c.String("memory-budget"), "%") && available > 0 {
		var part float64
		if part, err = usertext.Share(c.String("memory-budget")); err != nil {
			return 0, fmt.Errorf("--memory-budget %w", err)
		}
		n = int64(part * float64(available))
	}
	if err == nil && n < server.MinMemory {
		err = fmt.Errorf("--memory-budget %q: want at least %dMiB", c.String("memory-budget"), server.MinMemory>>20)
	}
	return n, err
}

// textOrFile returns the value of --FLAG or the contents of --FLAG-file, and its source for error
// messages. As in Thanos, $(NAME) is replaced with the value of an environment variable.
func textOrFile(c *cli.Context, flag string) (text []byte, source string, err error) {
	value, file := c.String(flag), c.String(flag+"-file")
	source = "--" + flag
	switch {
	case value != "" && file != "":
		return nil, source, fmt.Errorf("--%s and --%s-file cannot be combined", flag, flag)
	case file != "":
		source = fmt.Sprintf("--%s-file %s", flag, file)
		if text, err = usertext.ReadFile(file); err != nil {
			return nil, source, fmt.Errorf("--%s-file: %w", flag, err)
		}
		if len(bytes.TrimSpace(text)) == 0 {
			return nil, source, fmt.Errorf("%s: the file is empty", source)
		}
	default:
		text = []byte(value)
	}
	if text, err = expandVariables(text); err != nil {
		return nil, source, fmt.Errorf("%s: %w", source, err)
	}
	return text, source, nil
}

var variableReference = regexp.MustCompile(`\$\(([a-zA-Z0-9_]+)\)`)

// yamlContains reports whether any key or value under the YAML node contains text.
func yamlContains(n *yaml.Node, text string) bool {
	return strings.Contains(n.Value, text) || slices.ContainsFunc(n.Content, func(n *yaml.Node) bool { return yamlContains(n, text) })
}

// expandVariables replaces $(NAME) references in YAML text with environment variables. An unset
// variable is an error unless it appears only in comments.
func expandVariables(text []byte) ([]byte, error) {
	var missing []string
	text = variableReference.ReplaceAllFunc(text, func(ref []byte) []byte {
		name := string(ref[2 : len(ref)-1])
		value, set := os.LookupEnv(name)
		if !set {
			missing = append(missing, name)
			return ref
		}
		return []byte(value)
	})
	var doc yaml.Node
	for _, name := range missing {
		if yaml.Unmarshal(text, &doc) != nil || yamlContains(&doc, "$("+name+")") {
			return nil, fmt.Errorf("the environment variable %s is not set", name)
		}
	}
	return text, nil
}
