package repocheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// root is the repository's top directory.
const root = "../.."

// Size limits above which code must be split.
const (
	maxFileLines     = 450
	maxFunctionLines = 80
)

// walk calls f for each source file in the repository, skipping build output and data directories.
func walk(t *testing.T, f func(path string)) {
	t.Helper()
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && path != "." && (strings.HasPrefix(d.Name(), ".git") || d.Name() == "build" || d.Name() == "data" || d.Name() == "node_modules") {
			return fs.SkipDir
		}
		if !d.IsDir() {
			f(path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// `go install module@version` fails if go.mod has replace directives.
func TestNoModuleIsReplaced(t *testing.T) {
	t.Chdir(root)
	text, err := os.ReadFile("go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if regexp.MustCompile(`(?m)^replace\b`).Match(text) {
		t.Error("go.mod replaces a module")
	}
}

// TestFilesStaySmall enforces the size limits for files and functions.
// Generated code is exempt.
func TestFilesStaySmall(t *testing.T) {
	t.Chdir(root)
	functions := 0
	walk(t, func(path string) {
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, ".pb.go") {
			return
		}
		isTest := strings.HasSuffix(path, "_test.go")
		fset := token.NewFileSet()
		parsed, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		if n := fset.File(parsed.Package).LineCount(); n > maxFileLines {
			t.Errorf("%s has %d lines, at most %d: divide it", path, n, maxFileLines)
		}
		for _, d := range parsed.Decls {
			f, ok := d.(*ast.FuncDecl)
			if !ok {
				continue
			}
			if n := fset.Position(f.End()).Line - fset.Position(f.Pos()).Line + 1; n > maxFunctionLines && !isTest {
				t.Errorf("%s: function %s has %d lines, at most %d: divide it", path, f.Name.Name, n, maxFunctionLines)
			}
			functions++
		}
	})
	if functions < 5 {
		t.Fatalf("found %d functions: this test looks at the wrong place", functions)
	}
}

// TestFilesLinkToFiles checks that relative links in Markdown files point to existing files.
func TestFilesLinkToFiles(t *testing.T) {
	t.Chdir(root)
	link := regexp.MustCompile(`\]\(([^)#:]+)(#[^)]*)?\)`)
	links := 0
	walk(t, func(path string) {
		if !strings.HasSuffix(path, ".md") {
			return
		}
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range link.FindAllStringSubmatch(string(b), -1) {
			links++
			if _, err := os.Stat(filepath.Join(filepath.Dir(path), m[1])); err != nil {
				t.Errorf("%s links to %s: %v", path, m[1], err)
			}
		}
	})
	if links < 5 {
		t.Errorf("found %d links: this test looks at the wrong place", links)
	}
}
