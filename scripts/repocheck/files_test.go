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
	maxTypeMethods   = 60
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

// TestFilesStaySmall enforces the size limits for files, functions and types.
// Generated code is exempt.
func TestFilesStaySmall(t *testing.T) {
	t.Chdir(root)
	methods := map[string]int{}
	walk(t, func(path string) {
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, ".pb.go") {
			return
		}
		folder, isTest := filepath.Dir(path), strings.HasSuffix(path, "_test.go")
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
			if name := receiver(f); name != "" && !isTest {
				methods[folder+"."+name]++
			}
		}
	})
	for name, n := range methods {
		if n > maxTypeMethods {
			t.Errorf("type %s has %d methods, at most %d: take a concept out of it", name, n, maxTypeMethods)
		}
	}
	if len(methods) < 5 {
		t.Fatalf("found %d types: this test looks at the wrong place", len(methods))
	}
}

// receiver returns the name of f's receiver type, or "" if f is not a method.
func receiver(f *ast.FuncDecl) string {
	if f.Recv == nil {
		return ""
	}
	t := f.Recv.List[0].Type
	if p, ok := t.(*ast.StarExpr); ok {
		t = p.X
	}
	if generic, ok := t.(*ast.IndexExpr); ok {
		t = generic.X
	}
	if id, ok := t.(*ast.Ident); ok {
		return id.Name
	}
	return ""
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
