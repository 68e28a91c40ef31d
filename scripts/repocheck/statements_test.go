package repocheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
)

func TestIfHeadersHideNoStatement(t *testing.T) {
	t.Chdir(root)
	walk(t, func(path string) {
		if strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, ".pb.go") {
			for _, at := range hiddenStatements(t, path, nil) {
				t.Errorf("%s: the condition does not use the statement in its if header: give the statement its own line", at)
			}
		}
	})
}

func TestHiddenStatementsAreToldFromUsedOnes(t *testing.T) {
	for header, want := range map[string]int{"a.n++; a.dry": 1, "a = f(); b": 1, "f(); b": 1, "a.n++; a.n > 1": 0, "v, err := f(); err != nil": 0, "b": 0} {
		if got := hiddenStatements(t, "a.go", "package a; func g() { if "+header+" {} }"); len(got) != want {
			t.Errorf("if %s: found %d statements, want %d", header, len(got), want)
		}
	}
}

// hiddenStatements returns the if headers whose condition names nothing that their statement assigns. The
// arguments are passed to parser.ParseFile.
func hiddenStatements(t *testing.T, path string, source any) (found []token.Position) {
	files := token.NewFileSet()
	f, err := parser.ParseFile(files, path, source, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	for n := range ast.Preorder(f) {
		if s, ok := n.(*ast.IfStmt); ok && s.Init != nil && !usesInit(s) {
			found = append(found, files.Position(s.Pos()))
		}
	}
	return found
}

func usesInit(s *ast.IfStmt) bool {
	var assigned []ast.Expr
	switch statement := s.Init.(type) {
	case *ast.AssignStmt:
		assigned = statement.Lhs
	case *ast.IncDecStmt:
		assigned = []ast.Expr{statement.X}
	}
	for n := range ast.Preorder(s.Cond) {
		if e, ok := n.(ast.Expr); ok && slices.ContainsFunc(assigned, func(a ast.Expr) bool { return types.ExprString(a) == types.ExprString(e) }) {
			return true
		}
	}
	return false
}
