package life

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// harmless matches the commands that change neither placement nor data.
var harmless = regexp.MustCompile(`^(server|query|console|top|demo|health|selftest|completion|version|(tenant token|token|cert|secret) .*|` +
	`cluster (status|members|events|blocks|verify|queries|forget-founder|transfer-leader)|ring (list|show|plan|simulate)|` +
	`tenant (list|show|ring|usage|relabel|metrics|export|unpack)|series deletions|bucket (imports|verify|losses|withdraw-loss)|rules (list|show|delete|backfill)|settings show|snapshot (save|inspect))$`)

// TestEachCommandThatChangesPlacementOrDataHasAnAction compares the list of actions in doc.go
// with the actions' code, and with the commands in the generated reference.
func TestEachCommandThatChangesPlacementOrDataHasAnAction(t *testing.T) {
	_, list, _ := strings.Cut(readDoc(t, "doc.go"), "// # Actions\n")
	list, _, _ = strings.Cut(strings.ReplaceAll(list, "\n//     ", " "), "// # ")
	functions, listed, items := parseFunctions(t), map[string]bool{}, strings.Split(list, "//   - ")[1:]
	require.Len(t, items, len(actions), "doc.go needs one item for each action")
	for _, item := range items {
		name, description, _ := strings.Cut(item, ":")
		require.Contains(t, actions, name)
		method := filepath.Ext(runtime.FuncForPC(reflect.ValueOf(actions[name]).Pointer()).Name())[1:]
		literals := literalsOf(method, functions, map[string]bool{})
		for _, match := range regexp.MustCompile(`"(\S+ [^ "]+) ?([^"]*)"`).FindAllStringSubmatch(description, -1) {
			listed[match[1]] = true
			for _, words := range append(strings.Fields(match[2]), match[1]) {
				require.True(t, strings.Contains(literals, " "+words+" "), "the action %s does not run %s", name, match[0])
			}
		}
	}
	pages, err := filepath.Glob("../../docs/commands/*.md")
	require.NoError(t, err)
	reference := ""
	for _, page := range pages {
		reference += readDoc(t, page)
	}
	commands := regexp.MustCompile(`(?m)^#+ muster (.*)$`).FindAllStringSubmatch(reference, -1)
	require.NotEmpty(t, commands)
	for _, match := range commands {
		if command := match[1]; !strings.Contains(reference, "# muster "+command+" ") {
			require.True(t, listed[command] != harmless.MatchString(command), "muster %s must either have an action in doc.go or be harmless", command)
		}
	}
}

func readDoc(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}

// parseFunctions returns this package's functions and methods by name.
func parseFunctions(t *testing.T) map[string][]ast.Node {
	paths, err := filepath.Glob("*_test.go")
	require.NoError(t, err)
	functions := map[string][]ast.Node{}
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		require.NoError(t, err)
		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok {
				functions[f.Name.Name] = append(functions[f.Name.Name], f.Body)
			}
		}
	}
	return functions
}

// literalsOf returns the literals in a function and in the methods that it uses, separated by spaces.
func literalsOf(name string, functions map[string][]ast.Node, seen map[string]bool) string {
	if seen[name] {
		return ""
	}
	seen[name] = true
	text := " "
	for _, body := range functions[name] {
		for n := range ast.Preorder(body) {
			switch n := n.(type) {
			case *ast.BasicLit:
				text += strings.Trim(n.Value, `"`) + " "
			case *ast.SelectorExpr:
				text += literalsOf(n.Sel.Name, functions, seen)
			}
		}
	}
	return text
}
