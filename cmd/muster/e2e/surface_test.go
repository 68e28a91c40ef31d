package e2e

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	urfave "github.com/urfave/cli/v2"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// releasedIn is the test data directory that records each release's public interface and data
// directory; see its README.md.
var releasedIn = filepath.Join("testdata", "released")

// TestNothingThatWasReleasedIsMissing checks that the program still has the public interface of
// the last release: commands, flags, environment variables, routes with parameters and fields, gRPC
// methods, and metrics with labels. MUSTER_RELEASE=NAME records the current interface as a new
// release.
func TestNothingThatWasReleasedIsMissing(t *testing.T) {
	testkit.Story(t)
	inBubble(t, func(t *testing.T) {
		have := surface(t)
		if release := testOptions["MUSTER_RELEASE"]; release != "" {
			text := strings.Join(slices.Sorted(maps.Keys(have)), "\n") + "\n"
			require.NoError(t, os.MkdirAll(releasedIn, 0o755))
			require.NoError(t, os.WriteFile(filepath.Join(releasedIn, release+".surface"), []byte(text), 0o644))
			return
		}
		files, err := filepath.Glob(filepath.Join(releasedIn, "*.surface"))
		require.NoError(t, err)
		require.NotEmpty(t, files)
		unreleased, _, _ := strings.Cut(strings.SplitN(readDoc(t, "CHANGELOG.md"), "\n## ", 2)[1], "\n## ")
		_, removed, _ := strings.Cut(unreleased, "**Removed**")
		removed, _, _ = strings.Cut(removed, "\n**")
		for _, file := range files {
			lines := strings.Split(strings.TrimSpace(readText(t, file)), "\n")
			require.Greater(t, len(lines), 1000, file)
			for _, line := range lines {
				if !have[line] && !isListedAsRemoved(line, removed) {
					t.Errorf("%s was released with %q, which is missing here: restore it, or list it under **Removed** in the changelog", strings.TrimSuffix(filepath.Base(file), ".surface"), line)
				}
			}
		}
	})
}

// isListedAsRemoved reports whether a text has the whole name of a line's command, service or metric in backquotes.
func isListedAsRemoved(line, text string) bool {
	return slices.ContainsFunc(regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(text, -1), func(name []string) bool {
		return regexp.MustCompile(" " + regexp.QuoteMeta(name[1]) + `($|[ /{])`).MatchString(line)
	})
}

// TestTheManualListsEachRegisteredMetric compares docs/metrics.md, which is generated from the source
// code, with the descriptions in a node's registry. These include vectors without children.
func TestTheManualListsEachRegisteredMetric(t *testing.T) {
	listed := lines{}
	for _, row := range regexp.MustCompile(`(?m)^\| .(muster_\w+). \| \w+ \|([^|]*)`).FindAllStringSubmatch(readDoc(t, "docs/metrics.md"), -1) {
		listed.add("metric %s", row[1])
		for label := range strings.FieldsSeq(row[2]) {
			listed.add("metric %s{%s}", row[1], strings.Trim(label, "`,"))
		}
	}
	inBubble(t, func(t *testing.T) {
		checked := 0
		for line := range surface(t) {
			if strings.HasPrefix(line, "metric muster_") {
				checked++
				require.True(t, listed[line], "docs/metrics.md lacks the %s: run make generate", line)
			}
		}
		require.Greater(t, checked, 100)
	})
}

// surface returns the program's public interface, with one line for each command, flag, HTTP route,
// field, gRPC method and metric that users may rely on.
func surface(t *testing.T) map[string]bool {
	b := slottedBed(t, 1, 1, fewSlots, func(c *server.Config) {
		c.Bucket = fmt.Appendf(nil, "{type: FILESYSTEM, config: {directory: %q}}", t.TempDir())
	})
	b.write(0, "a", batch("m", 1, time.Now().UnixMilli())...) // some metrics appear only once a tenant exists
	n := b.nodes[0].node
	s := lines{}
	s.commands("muster", cli.Commands().Flags, cli.Commands().Commands)
	s.doors(n, b.client)
	s.document(t, n)
	store, members := n.GRPCServers()
	s.services("store", store)
	s.services("member", members)
	s.metrics(n.Reg)
	return s
}

type lines map[string]bool

func (s lines) add(format string, args ...any) { s[fmt.Sprintf(format, args...)] = true }

func (s lines) commands(words string, flags []urfave.Flag, commands []*urfave.Command) {
	for _, f := range flags {
		doc, ok := f.(urfave.DocGenerationFlag)
		if !ok {
			continue
		}
		for _, name := range f.Names() {
			if doc.TakesValue() {
				name += " VALUE"
			}
			s.add("command %s --%s", words, name)
		}
		if is := doc.GetValue(); doc.TakesValue() && !slices.Contains([]string{"", "0", "0s"}, is) { // zero values mean that the flag has no default
			s.add("command %s --%s: default %s", words, f.Names()[0], is)
		}
		for _, variable := range doc.GetEnvVars() {
			s.add("command %s %s", words, variable)
		}
	}
	for _, c := range commands {
		for _, name := range c.Names() {
			s.add("command %s %s", words, name)
		}
		if c.ArgsUsage != "" {
			s.add("command %s %s takes arguments", words, c.Name)
		}
		s.commands(words+" "+c.Name, c.Flags, c.Subcommands)
	}
}

// asked lists, by port, the HTTP routes that openapi.json does not describe. The test sends
// a request to each: a missing route returns 404, and a missing method 405.
var asked = map[string][]string{
	"write": {
		"POST /api/v1/receive", "POST /api/v1/write", "POST /api/v1/push", "POST /api/v1/otlp/v1/metrics", "POST /api/v1/otlp",
		"POST /api/v1/import/prometheus",
		"GET /api/v1/query", "POST /api/v1/query", "GET /api/v1/query_range", "POST /api/v1/query_range", "GET /api/v1/series", "POST /api/v1/series",
		"GET /api/v1/labels", "POST /api/v1/labels", "GET /api/v1/label/job/values", "GET /api/v1/query_exemplars", "POST /api/v1/query_exemplars",
		"GET /api/v1/metadata", "GET /api/v1/status/buildinfo", "GET /api/v1/status/tsdb", "POST /api/v1/read",
	},
	"operator": {
		"GET /metrics", "GET /-/healthy", "GET /-/ready", "GET /api/v1/query", "GET /api/v1/query_range", "GET /api/v1/series", "GET /api/v1/labels",
		"GET /api/v1/label/job/values", "GET /api/v1/query_exemplars", "GET /api/v1/metadata", "GET /api/v1/status/buildinfo",
		"GET /api/v1/status/tsdb",
		"GET /debug/pprof/", "GET /debug/pprof/cmdline", "GET /debug/pprof/heap", "GET /debug/pprof/goroutine", "GET /debug/pprof/symbol",
	},
}

// doors checks which of the HTTP routes missing from openapi.json exist, by sending a
// request to the Unix socket or the write port.
func (s lines) doors(n *server.Node, tcp *http.Client) {
	for door, requests := range asked {
		client, base := socketClient(n), "http://muster"
		if door == "write" {
			client, base = tcp, "http://"+n.Addresses().Write
		}
		for _, r := range requests {
			method, path, _ := strings.Cut(r, " ")
			req, err := http.NewRequest(method, base+path, http.NoBody)
			if err != nil {
				continue
			}
			resp, err := client.Do(req)
			if err != nil {
				continue
			}
			resp.Body.Close()
			if resp.StatusCode != http.StatusNotFound && resp.StatusCode != http.StatusMethodNotAllowed {
				s.add("door %s %s", door, r)
			}
		}
		client.CloseIdleConnections()
	}
}

func socketClient(n *server.Node) *http.Client {
	return &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return network.Dial(ctx, "unix", n.DataDir.Join(server.SocketName))
	}}}
}

func (s lines) services(door string, server *grpc.Server) {
	for name, service := range server.GetServiceInfo() {
		for _, m := range service.Methods {
			s.add("grpc %s %s/%s", door, name, m.Name)
		}
	}
}

// described matches the string form of a prometheus.Desc, and captures the metric name
// and labels.
var described = regexp.MustCompile(`^Desc\{fqName: "([^"]+)", .*variableLabels: \{(.*)\}\}$`)

func (s lines) metrics(reg *prometheus.Registry) {
	all := make(chan *prometheus.Desc)
	go func() {
		reg.Describe(all)
		close(all)
	}()
	for d := range all {
		is := described.FindStringSubmatch(d.String())
		if is == nil || strings.HasPrefix(is[1], "go_") || strings.HasPrefix(is[1], "process_") { // skip the Go runtime and process collectors
			continue
		}
		s.add("metric %s", is[1])
		for label := range strings.SplitSeq(is[2], ",") {
			if label != "" {
				s.add("metric %s{%s}", is[1], label)
			}
		}
	}
}

// document adds the routes and fields in the node's OpenAPI document to the recorded
// public interface.
func (s lines) document(t *testing.T, n *server.Node) {
	client := socketClient(n)
	defer client.CloseIdleConnections()
	resp, err := client.Get("http://muster/api/v1/openapi.json")
	require.NoError(t, err)
	defer resp.Body.Close()
	require.Equal(t, http.StatusOK, resp.StatusCode)
	d := openAPI{lines: s}
	require.NoError(t, json.NewDecoder(resp.Body).Decode(&d.root))
	for path, methods := range objectOf(d.root["paths"]) {
		for method, op := range objectOf(methods) {
			d.operation(strings.ToUpper(method)+" "+path, objectOf(op))
		}
	}
}

// openAPI converts the schemas of an OpenAPI document to text lines that can be compared between
// releases.
type openAPI struct {
	lines

	root map[string]any
}

func objectOf(v any) map[string]any { m, _ := v.(map[string]any); return m }

func arrayOf(v any) []any { l, _ := v.([]any); return l }

func (d openAPI) resolve(v any) map[string]any {
	m := objectOf(v)
	for m["$ref"] != nil {
		var at any = d.root
		for part := range strings.SplitSeq(strings.TrimPrefix(fmt.Sprint(m["$ref"]), "#/"), "/") {
			at = objectOf(at)[part]
		}
		m = objectOf(at)
	}
	return m
}

func (d openAPI) operation(name string, op map[string]any) {
	d.add("route %s", name)
	for _, p := range arrayOf(op["parameters"]) {
		p := d.resolve(p)
		d.add("route %s: %v %v", name, p["in"], p["name"])
	}
	for media, content := range objectOf(d.resolve(op["requestBody"])["content"]) {
		d.add("route %s takes %s", name, media)
		d.schema("route "+name+" takes", "", objectOf(content)["schema"], "optional", nil)
	}
	for code, answer := range objectOf(op["responses"]) {
		for media, content := range objectOf(d.resolve(answer)["content"]) {
			d.add("route %s answers %s: %s", name, code, media)
			if code != "default" { // the default (error) response is the same for all routes
				d.schema("route "+name+" answers", "", objectOf(content)["schema"], "always", nil)
			}
		}
		for header := range objectOf(d.resolve(answer)["headers"]) {
			d.add("route %s answers %s: header %s", name, code, header)
		}
	}
}

// schema records the types, values and fields of an OpenAPI schema as text lines. The `held`
// argument is the compatibility guarantee to record: an optional request field stays optional, and
// a field that is always in a response stays there. The `within` argument lists the enclosing
// schemas, to stop recursion.
func (d openAPI) schema(where, at string, v any, held string, within []string) {
	if ref, ok := objectOf(v)["$ref"].(string); ok {
		if slices.Contains(within, ref) {
			return
		}
		within = append(slices.Clone(within), ref)
	}
	s := d.resolve(v)
	kinds := arrayOf(s["type"])
	if s["type"] != nil && kinds == nil {
		kinds = []any{s["type"]}
	}
	for _, k := range kinds {
		d.add("%s %s: %v", where, cmp.Or(at, "."), k)
	}
	for _, value := range arrayOf(s["enum"]) {
		d.add("%s %s: %v", where, at, value)
	}
	for _, one := range slices.Concat(arrayOf(s["oneOf"]), arrayOf(s["anyOf"]), arrayOf(s["allOf"])) {
		d.schema(where, at, one, held, within)
	}
	if s["items"] != nil {
		d.schema(where, at+"[]", s["items"], held, within)
	}
	if more := objectOf(s["additionalProperties"]); more != nil {
		d.schema(where, at+".*", more, held, within)
	}
	for field, of := range objectOf(s["properties"]) {
		if slices.Contains(arrayOf(s["required"]), any(field)) == (held == "always") {
			d.add("%s %s.%s %s", where, at, field, held)
		}
		d.schema(where, at+"."+field, of, held, within)
	}
}
