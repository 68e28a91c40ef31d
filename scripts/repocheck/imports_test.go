package repocheck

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

// memoryPackage divides the memory budget and measures the process.
const memoryPackage = "tsdb/memory"

// imports maps each top-level directory to the directories of this module that it may import,
// following the layers in ARCHITECTURE.md.
var imports = map[string][]string{
	"cmd":     {"api", "cluster", "ingest", "ring", "proto", "tsdb", "ship"},
	"api":     {"ship", "cluster", "tsdb", "ring", "proto", "ingest/gate", "docs"},
	"docs":    {},
	"ship":    {"cluster", "tsdb", "ring", "proto"},
	"cluster": {"tsdb", "ring", "proto"},
	"ingest":  {"ring", "proto", memoryPackage},
	"ring":    {},
	"proto":   {},
	"tsdb":    {},
	"scripts": {"cmd", "api", "cluster", "ingest", "ring", "proto", "tsdb", "ship", "docs"},
}

// Of the packages in cluster, only these handle samples. The others make up the control plane.
var samplePackages = []string{"cluster/read", "cluster/repair", "cluster/decommission", "cluster/ruler", "cluster/ruler/doubled", "cluster/ruler/notify", "cluster/ruler/rulefile"}

func handlesSamples(pkg string) bool {
	return strings.HasPrefix(pkg, "tsdb") && pkg != "tsdb/durable" || slices.Contains(samplePackages, pkg)
}

// TestImportsRunDownwards enforces the import layers. It parses the files itself, because the test
// cache would not notice source changes if it ran `go list`.
func TestImportsRunDownwards(t *testing.T) {
	t.Chdir(root)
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
		allowed = append(slices.Clone(allowed), folder)
		if isTestCode(path) {
			allowed = append(allowed, "scripts") // tests may import the test helpers in scripts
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
				if folder == "cluster" && !handlesSamples(filepath.ToSlash(filepath.Dir(path))) && handlesSamples(ours) {
					t.Errorf("%s imports %s, but the control plane must not depend on samples", path, ours)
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

// TestOnePackageMeasuresMemory keeps a single formula for the memory use of the process. That package must be a leaf,
// because ingest would otherwise depend on the storage.
func TestOnePackageMeasuresMemory(t *testing.T) {
	t.Chdir(root)
	walk(t, func(path string) {
		path = filepath.ToSlash(path)
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.HasPrefix(path, "scripts/") {
			return
		}
		f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		inMemoryPackage := strings.HasPrefix(path, memoryPackage+"/")
		for _, spec := range f.Imports {
			name, _ := strconv.Unquote(spec.Path.Value)
			if inMemoryPackage && strings.HasPrefix(name, module+"/") {
				t.Errorf("%s imports %s, but %s must import no package of this module", path, name, memoryPackage)
			}
			if !inMemoryPackage && name == "runtime/metrics" {
				t.Errorf("%s imports runtime/metrics: use %s instead", path, memoryPackage)
			}
		}
	})
}

// TestImportsKeepJudgingApartFromServing ensures that an alarm can be written and tested without a server.
func TestImportsKeepJudgingApartFromServing(t *testing.T) {
	t.Chdir(root)
	paths, err := filepath.Glob("api/clusterstatus/*.go")
	if err != nil || len(paths) == 0 {
		t.Fatalf("found no files in api/clusterstatus: %v", err)
	}
	for _, path := range paths {
		f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ImportsOnly)
		if err != nil {
			t.Fatal(err)
		}
		for _, spec := range f.Imports {
			name, _ := strconv.Unquote(spec.Path.Value)
			if name == "net/http" || strings.HasPrefix(name, "net/http/") || name == module+"/api/admin" {
				t.Errorf("%s imports %s, but handlers belong in api/admin", path, name)
			}
		}
	}
}

// TestImportsOfRingDoNotLetRepairCountReplicas leaves all quorum arithmetic to cluster/coverage, so
// that repair cannot disagree with queries and the status.
func TestImportsOfRingDoNotLetRepairCountReplicas(t *testing.T) {
	t.Chdir(root)
	paths, err := filepath.Glob("cluster/repair/*.go")
	if err != nil || len(paths) == 0 {
		t.Fatalf("found no files in cluster/repair: %v", err)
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
