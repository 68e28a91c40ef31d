package repocheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The linters check only the comments of exported declarations, and allow an article before the name.
func TestCommentsDoNotPutAnArticleBeforeTheName(t *testing.T) {
	t.Chdir(root)
	walk(t, func(path string) {
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, ".pb.go") {
			return
		}
		fset := token.NewFileSet()
		f, err := parser.ParseFile(fset, path, nil, parser.ParseComments|parser.SkipObjectResolution)
		require.NoError(t, err)
		check := func(doc *ast.CommentGroup, names ...*ast.Ident) {
			if len(names) > 0 && strings.HasPrefix(doc.Text(), "The "+names[0].Name+" ") {
				t.Errorf("%s: begin the comment with %s", fset.Position(doc.Pos()), names[0])
			}
		}
		for node := range ast.Preorder(f) {
			switch n := node.(type) {
			case *ast.FuncDecl:
				check(n.Doc, n.Name)
			case *ast.Field:
				check(n.Doc, n.Names...)
			case *ast.GenDecl:
				for _, spec := range n.Specs {
					switch s := spec.(type) {
					case *ast.TypeSpec:
						check(n.Doc, s.Name)
					case *ast.ValueSpec:
						check(n.Doc, s.Names...)
						check(s.Doc, s.Names...)
					}
				}
			}
		}
	})
}
