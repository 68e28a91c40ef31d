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

	"github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v3"
	"golang.org/x/net/http/httpguts"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/bootstrap"
	"github.com/muster-metrics/muster/cmd/muster/server"
)

// serverFlags configure one node. What holds for the whole cluster is a setting.
func serverFlags() []cli.Flag {
	flags := []cli.Flag{
		&cli.StringFlag{Name: "remote-write.address", Value: "0.0.0.0:19291", Usage: "listen address for tenants: remote write, OTLP and their own queries"},
		&cli.StringFlag{Name: "http.address", Value: "0.0.0.0:10902", Usage: "listen address for operators: metrics, health, admin API and queries over all tenants"},
		&cli.StringFlag{Name: "grpc.address", Value: "0.0.0.0:10901", Usage: "listen address for Thanos: StoreAPI, and writes of routers"},
		&cli.StringFlag{Name: "peer.address", Value: "0.0.0.0:19391", Usage: "listen address for the other nodes"},
		&cli.StringFlag{Name: "advertise-address", Usage: "host under which the other nodes reach this one; HOST:PORT if they reach --peer.address at another port", DefaultText: "first private address, else the first public one"},
		&cli.StringFlag{Name: "otlp.grpc-address", Usage: "address for OTLP over gRPC, such as :4317", DefaultText: "it is not served"},
		&cli.StringFlag{Name: "node-name", Usage: "name of this node", DefaultText: "host name"},
		&cli.StringFlag{Name: "zone", Usage: "failure zone of this node"},
		&cli.StringFlag{Name: "objstore.config", Usage: "bucket for blocks, in Thanos' YAML", DefaultText: "blocks are not uploaded"},
		&cli.StringFlag{Name: "objstore.config-file", Usage: "file with the value of --objstore.config"},
		&cli.DurationFlag{Name: "tsdb.block-duration", Value: 2 * time.Hour, Usage: "time range of a block; at least 10s, for tests"},
		&cli.StringFlag{Name: "tenant-header", Value: "THANOS-TENANT", Usage: "header that names the tenant if the setting tenant_auth is header"},
		&cli.DurationFlag{Name: "write-quorum-timeout", Value: 5 * time.Second, Usage: "how long a write waits for its quorum"},
		&cli.StringFlag{Name: "max-request-bytes", Value: "32MiB", Usage: "largest compressed size of a request"},
		&cli.StringFlag{Name: "max-decoded-bytes", Value: "128MiB", Usage: "largest decompressed size of a request"},
		&cli.StringFlag{Name: "memory-budget", Usage: "memory that this node may use, such as 8GiB or 50%; it refuses writes before it needs more", DefaultText: "80% of the memory of the container or machine"},
		&cli.StringFlag{Name: "grpc.tls", Value: "on", Usage: "TLS of --grpc.address: on requires client certificates of the cluster; off is for trusted networks"},
		&cli.StringFlag{Name: "grpc.tls-cert", Usage: "certificate file for --grpc.address, instead of the node's own certificate"},
		&cli.StringFlag{Name: "grpc.tls-key", Usage: "key file for --grpc.tls-cert"},
		&cli.StringFlag{Name: "grpc.tls-client-ca", Usage: "file with the CA of the client certificates, for --grpc.tls-cert"},
		&cli.StringFlag{Name: "web.config.file", Usage: "file with TLS for --remote-write.address and --http.address, in the form of Prometheus' exporter toolkit"},
		&cli.StringFlag{Name: "tracing.config", Usage: "destination for traces of writes, in Thanos' YAML of type OTLP", DefaultText: "no traces"},
		&cli.StringFlag{Name: "tracing.config-file", Usage: "file with the value of --tracing.config"},
		&cli.StringFlag{Name: "log.level", Value: "info", Usage: "debug, info, warn or error"},
		&cli.StringFlag{Name: "log.format", Value: "logfmt", Usage: "logfmt or json"},
		&cli.BoolFlag{Name: "init", Usage: "create a cluster at the first start, unless a node in --join belongs to one or creates one; ignored if this node already belongs to one"},
		&cli.StringFlag{Name: "join", Usage: "nodes to join through at the first start, HOST or HOST:PORT, with commas between them; later used to find the cluster if all addresses have changed"},
		&cli.StringFlag{Name: "join-token-file", Usage: "file with the join token for the first start with --join; it may appear later"},
		&cli.StringFlag{Name: "cluster-secret-file", Usage: "file with the secret by which the nodes in --join form a cluster or admit this node; muster secret new makes one"},
		&cli.IntFlag{Name: "bootstrap-expect", Usage: "number of nodes that create a cluster together if there is none", DefaultText: "this node creates none"},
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

// lockFailure adds to an error what to do if another process uses a port or the data directory.
func lockFailure(err error) error {
	if errors.Is(err, syscall.EADDRINUSE) {
		return &failure{Code: exitFailed, Text: err.Error(), cause: err, Next: "stop the program that uses the port, or give the flag another one"}
	}
	var in *server.InUseError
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

func serverConfig(c *cli.Context, log *slog.Logger) (server.Config, error) {
	cfg := server.Config{
		DataDir: dataDir(c), Name: c.String("node-name"), Zone: c.String("zone"), Advertise: c.String("advertise-address"),
		Write: c.String("remote-write.address"), HTTP: c.String("http.address"), GRPC: c.String("grpc.address"), Peer: c.String("peer.address"), OTLP: c.String("otlp.grpc-address"),
		BlockDuration: c.Duration("tsdb.block-duration"), TenantHeader: c.String("tenant-header"),
		QuorumTimeout: c.Duration("write-quorum-timeout"), WebConfig: c.String("web.config.file"),
		StoreTLS: server.StoreTLS{Mode: c.String("grpc.tls"), Cert: c.String("grpc.tls-cert"), Key: c.String("grpc.tls-key"), ClientCA: c.String("grpc.tls-client-ca")},
		Init:     c.Bool("init"), JoinTokenFile: c.String("join-token-file"), SecretFile: c.String("cluster-secret-file"), Expect: c.Int("bootstrap-expect"), Version: c.App.Version, Log: log,
	}
	for _, v := range unknownVariables(c.App) {
		log.Warn("unknown environment variable", "variable", v.name, "similar", v.similar)
	}
	var err error
	if cfg.Name == "" {
		if cfg.Name, err = os.Hostname(); err != nil {
			return cfg, fmt.Errorf("--node-name is not set and the host has no name: %w", err)
		}
	}
	if cfg.TenantHeader, err = headerName(cfg.TenantHeader); err != nil {
		return cfg, fmt.Errorf("--tenant-header %w", err)
	}
	if err = splitAdvertised(&cfg); err != nil {
		return cfg, fmt.Errorf("--advertise-address: %w", err)
	}
	if cfg.Advertise == "" {
		if cfg.Advertise, err = advertisedAddress(cfg.Log); err != nil {
			return cfg, err
		}
	}
	if cfg.BlockDuration < 10*time.Second {
		return cfg, fmt.Errorf("--tsdb.block-duration %v: want at least 10s", cfg.BlockDuration)
	}
	if cfg.QuorumTimeout < 0 {
		return cfg, fmt.Errorf("--write-quorum-timeout %v: want a time from now on, such as 5s", cfg.QuorumTimeout)
	}
	if cfg.MaxRequestBytes, err = bytesOf(c, "max-request-bytes"); err != nil {
		return cfg, err
	}
	if cfg.MaxDecodedBytes, err = bytesOf(c, "max-decoded-bytes"); err != nil {
		return cfg, err
	}
	if cfg.MemoryBudget, err = memoryBudget(c); err != nil {
		return cfg, err
	}
	if cfg.Bucket, cfg.BucketSource, err = textOrFile(c, "objstore.config"); err != nil {
		return cfg, err
	}
	if err := server.CheckBucketCAs(cfg.Bucket); err != nil {
		return cfg, fmt.Errorf("%s: %w", cfg.BucketSource, err)
	}
	traces, source, err := textOrFile(c, "tracing.config")
	if err != nil {
		return cfg, err
	}
	if cfg.Tracing, err = server.ParseTracing(traces); err != nil {
		return cfg, fmt.Errorf("%s: %w", source, err)
	}
	if cfg.Join, err = bootstrap.SplitList(c.String("join")); err != nil {
		return cfg, fmt.Errorf("--join: %w", err)
	}
	return cfg, errors.Join(checkEntry(&cfg), cfg.StoreTLS.Validate())
}

// checkEntry checks the flags that say how this node gets into a cluster.
func checkEntry(cfg *server.Config) error {
	switch {
	case cfg.Expect < 0:
		return fmt.Errorf("--bootstrap-expect %d: want the number of nodes", cfg.Expect)
	case cfg.Expect > 0 && cfg.SecretFile == "":
		return errors.New("--bootstrap-expect needs --cluster-secret-file: the nodes recognise each other by the secret; `muster secret new` makes one")
	case cfg.Init && cfg.SecretFile != "":
		return errors.New("--init and --cluster-secret-file cannot be combined: use --bootstrap-expect 1 for a cluster of one node")
	case len(cfg.Join) > 0 && !cfg.Init && cfg.JoinTokenFile == "" && cfg.SecretFile == "" && !hasCertificate(cfg.DataDir):
		return errors.New("--join needs --join-token-file or --cluster-secret-file because this node belongs to no cluster yet")
	case cfg.JoinTokenFile != "" && cfg.SecretFile != "":
		return errors.New("--join-token-file and --cluster-secret-file cannot be combined")
	}
	return nil
}

// hasCertificate reports whether the node of this data directory belongs to a cluster.
func hasCertificate(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "pki", "node.pem"))
	return err == nil
}

// headerName returns the name of an HTTP header without the colon and the blanks that people
// copy with it.
func headerName(text string) (string, error) {
	name := strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(text), ":"))
	if !httpguts.ValidHeaderFieldName(name) {
		return "", fmt.Errorf("%q: want the name of a header, such as THANOS-TENANT", text)
	}
	return name, nil
}

// bytesOf returns a size.
func bytesOf(c *cli.Context, flag string) (int64, error) {
	n, err := usertext.Size(c.String(flag))
	if err != nil || n <= 0 {
		return 0, fmt.Errorf("--%s %q: want a size such as 32MiB", flag, c.String(flag))
	}
	return n, nil
}

// memoryBudget returns the value of --memory-budget, or 80% of the available memory: the
// rest is for the page cache and other memory outside of Go. 0 means unknown.
func memoryBudget(c *cli.Context) (int64, error) {
	available := server.AvailableMemory(os.DirFS("/"))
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

// textOrFile returns the value of a flag, or the file that --FLAG-file names, and where it
// comes from. $(NAME) stands for the value of an environment variable, as in Thanos.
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

// yamlContains reports whether a key or a value contains the text.
func yamlContains(n *yaml.Node, text string) bool {
	return strings.Contains(n.Value, text) || slices.ContainsFunc(n.Content, func(n *yaml.Node) bool { return yamlContains(n, text) })
}

// expandVariables replaces the references in a YAML text. A variable need not be set if only comments
// name it.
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
