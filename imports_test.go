package muster

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const module = "github.com/muster-metrics/muster"

// imports maps each top-level directory to the directories of this module that it may import,
// following the layers in ARCHITECTURE.md. An entry for an individual package overrides the entry
// for its directory.
var imports = map[string][]string{
	"cmd":     {"api", "cluster", "ingest", "ring", "proto", "tsdb", "ship"},
	"api":     {"cluster", "tsdb", "ring", "proto", "ingest/gate"},
	"cluster": {"ring", "proto", "tsdb/durable"},
	"ingest":  {"ring", "proto"},
	"ring":    {},
	"proto":   {},
	"tsdb":    {},
	"ship":    {"tsdb"},
	"scripts": {"cmd", "api", "cluster", "ingest", "ring", "proto", "tsdb", "ship"},

	"cluster/state": {"ring", "proto", "cluster/pki"},

	// The following packages are components of a node. They import little, because
	// cmd/muster/server injects their dependencies.
	"api/gateway":               {"api/budget", "cluster/network", "cluster/timing", "proto", "ring", "tsdb"},
	"api/listener":              {},
	"api/otlpgrpc":              {"api/listener", "api/store"},
	"api/ports":                 {"api/admin", "api/listener", "api/otlpgrpc", "api/tlsconfig", "cluster/door", "cluster/network", "cluster/state", "proto"},
	"api/reports":               {"api/admin", "api/blocks", "api/history", "api/members", "api/prom", "api/repair", "cluster/state", "proto", "ring", "tsdb"},
	"api/tlsconfig":             {"api/listener", "api/usertext", "cluster/pki", "cluster/state", "proto"},
	"cmd/muster/datadir":        {"tsdb/durable"},
	"cmd/muster/doubledseries":  {"cluster/consensus", "cluster/state", "cluster/timing", "ingest", "proto", "tsdb"},
	"cmd/muster/evictmoved":     {"cluster/state", "cluster/timing", "proto", "ring", "tsdb"},
	"cmd/muster/memlimit":       {},
	"cmd/muster/purger":         {"cluster/health", "cluster/state", "cluster/timing", "proto", "ship"},
	"cmd/muster/quota":          {"cluster/state", "proto", "ring", "tsdb"},
	"cmd/muster/servicemanager": {},
	"cmd/muster/shipmembers":    {"api/members", "api/prom", "api/repair", "cluster/coverage", "cluster/state", "proto", "ship", "tsdb"},
	"cmd/muster/tenantdata":     {"cluster/consensus", "cluster/state", "proto", "ship", "tsdb"},
	"cmd/muster/tracing":        {"api/tlsconfig", "api/usertext"},
}

// TestImportsRunDownwards enforces the import layers. It parses the files itself, because the test
// cache would not notice source changes if it ran `go list`.
func TestImportsRunDownwards(t *testing.T) {
	files := 0
	walk(t, func(path string) {
		path = filepath.ToSlash(path)
		folder, _, inFolder := strings.Cut(path, "/")
		if !strings.HasSuffix(path, ".go") || !inFolder {
			return
		}
		files++
		allowed, known := imports[folder]
		if !known {
			t.Errorf("%s: %s is not one of the top-level folders", path, folder)
			return
		}
		if own, ok := imports[filepath.ToSlash(filepath.Dir(path))]; ok && filepath.Dir(path) != folder {
			allowed = own
		} else {
			allowed = append(slices.Clone(allowed), folder)
		}
		if strings.HasSuffix(path, "_test.go") {
			allowed = append(allowed, folder, "scripts") // tests may import the test helpers in scripts
			if folder == "ship" {
				allowed = append(allowed, "api/prom") // the merge function that nodes inject
			}
			if slices.Contains(imports[folder], "cluster") {
				allowed = append(allowed, "cluster/pki", "cluster/state/statetest") // packages that create certificates and cluster states for tests
			}
		}
		f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		for _, spec := range f.Imports {
			name, _ := strconv.Unquote(spec.Path.Value)
			if ours, ok := strings.CutPrefix(name, module+"/"); ok {
				target, _, _ := strings.Cut(ours, "/")
				if !slices.Contains(allowed, target) && !slices.Contains(allowed, ours) {
					t.Errorf("%s imports %s, which is not below it", path, ours)
				}
			}
			if name == "github.com/prometheus/prometheus/tsdb" && (spec.Name == nil || spec.Name.Name != "promtsdb") {
				t.Errorf("%s imports Prometheus' tsdb without the name promtsdb", path)
			}
		}
	})
	if files < 5 {
		t.Fatalf("read %d files: this test looks at the wrong place", files)
	}
}

// TestImportsOfRingDoNotLetRepairCountReplicas leaves all quorum arithmetic to cluster/coverage, so
// that repair cannot disagree with queries and the status.
func TestImportsOfRingDoNotLetRepairCountReplicas(t *testing.T) {
	paths, err := filepath.Glob("api/repair/*.go")
	if err != nil || len(paths) == 0 {
		t.Fatalf("found no files in api/repair: %v", err)
	}
	counting := regexp.MustCompile(`\.(Quorum|GetQuorum|ReadQuorum|Need|RF|Replicas\.(Len|Append|Without))$|^len\(.*\.(Replicas|Holders\(\))\)$`)
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		f, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		for n := range ast.Preorder(f) {
			if e, ok := n.(ast.Expr); ok && counting.MatchString(types.ExprString(e)) {
				t.Errorf("%s counts replicas with %s: ask cluster/coverage instead", path, types.ExprString(e))
			}
		}
	}
}
