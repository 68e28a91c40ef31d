package main

import (
	"bytes"
	"go/ast"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// A test is variable if it can do more in the second stage than in the first, without skipping anything there. The
// second stage has no -short, a build tag, a binary in MUSTER_BINARY, and more programs on the PATH.
//
// The search follows names through the source of the main module, and errs towards too many tests. A declaration uses
// each top-level name and each method of its package that it mentions. A type uses its methods that an interface can call.

// A symbol is a top-level name of a package, or all its methods of one name. The name of methods begins with a dot.
type symbol struct {
	pkg, name string
	// inTest is true for a declaration in a test file.
	inTest bool
}

// testSymbol returns the symbol of a function in a test file.
func testSymbol(pkg, name string) symbol { return symbol{pkg, name, true} }

// setup is the name of a package's code that runs before each of its tests: init, and the initializers of blank variables.
const setup = "init"

// difference is the symbol that a declaration uses if it depends directly on a difference between the stages.
var difference = symbol{}

// stageFunctions are the functions of the standard library whose results differ between the stages.
var stageFunctions = []symbol{
	{pkg: "testing", name: "Short"},
	{pkg: "os/exec", name: "LookPath"},
	{pkg: "os/exec", name: "Command"},
	{pkg: "os/exec", name: "CommandContext"},
}

// stageVariables are the environment variables that the targets of the Makefile set.
var stageVariables = []string{"MUSTER_BINARY", "PATH", "TEST_LONG"}

// isExempt reports whether a symbol does not make its users variable.
func isExempt(s symbol) bool {
	switch {
	case s.inTest:
		return false
	case strings.HasSuffix(s.pkg, "/scripts/testkit"): // These functions only skip or fail the test, which the record shows.
		return s.name == "Long" || s.name == "RequireIntegration"
	default: // muster's commands start only their own binary and xdg-open, which are the same in both stages.
		return strings.HasSuffix(s.pkg, "/cmd/muster/cli")
	}
}

// A useGraph holds the users of each symbol.
type useGraph struct {
	users map[symbol][]symbol
	// names holds the name of each package by its import path.
	names map[string]string
	// shortened holds the packages of other modules that do less with -short, such as rapid.
	shortened map[string]bool
}

// variableSymbols returns the symbols that can behave differently in the second stage. Its arguments are the packages
// of each stage.
func variableSymbols(first, second []listedPackage) (map[symbol]bool, error) {
	shortened, err := shortenedPackages(first)
	if err != nil {
		return nil, err
	}
	g := useGraph{users: map[symbol][]symbol{difference: slices.Clone(stageFunctions)}, names: map[string]string{}, shortened: shortened}
	firstFiles, secondFiles := map[string][]string{}, map[string][]string{}
	for _, p := range first {
		g.names[p.ImportPath] = p.Name
		firstFiles[p.ImportPath] = p.files()
	}
	for _, p := range second {
		secondFiles[p.ImportPath] = p.files()
	}
	for _, p := range slices.Concat(first, second) {
		if err := g.addPackage(p, firstFiles[p.ImportPath], secondFiles[p.ImportPath]); err != nil {
			return nil, err
		}
	}
	variable := map[symbol]bool{}
	for queue := []symbol{difference}; len(queue) > 0; queue = queue[1:] {
		if s := queue[0]; !variable[s] && !isExempt(s) {
			variable[s] = true
			queue = append(queue, g.users[s]...)
		}
	}
	return variable, nil
}

// shortenedPackages returns the packages of other modules that call testing.Short, or import such a package.
func shortenedPackages(all []listedPackage) (map[string]bool, error) {
	shortened := map[string]bool{}
	others := slices.DeleteFunc(slices.Clone(all), func(p listedPackage) bool { return p.Standard || p.Module.Main })
	for _, p := range others {
		if !slices.Contains(p.Imports, "testing") {
			continue
		}
		for _, name := range p.GoFiles {
			source, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				return nil, err
			}
			shortened[p.ImportPath] = shortened[p.ImportPath] || bytes.Contains(source, []byte("testing.Short"))
		}
	}
	for _, p := range others {
		if slices.ContainsFunc(p.Deps, func(path string) bool { return shortened[path] }) {
			shortened[p.ImportPath] = true
		}
	}
	return shortened, nil
}

func (g useGraph) add(user, used symbol) { g.users[used] = append(g.users[used], user) }

// addPackage adds the declarations of a package of the main module. Its other arguments are the package's files in each stage.
func (g useGraph) addPackage(p listedPackage, firstFiles, secondFiles []string) error {
	if !p.Module.Main {
		return nil
	}
	files, inInterfaces := map[string]*ast.File{}, map[string]bool{}
	for _, name := range p.files() {
		file, err := p.parse(name)
		if err != nil {
			return err
		}
		files[name] = file
		addInterfaceMethods(inInterfaces, file)
	}
	for name, file := range files {
		f := sourceFile{useGraph: g, pkg: p.ImportPath, imports: map[string]string{}, inInterfaces: inInterfaces}
		f.isTest = strings.HasSuffix(name, "_test.go")
		f.inFirst = slices.Contains(firstFiles, name)
		f.inSecond = slices.Contains(secondFiles, name)
		f.addFile(file)
	}
	return nil
}

func addInterfaceMethods(names map[string]bool, file *ast.File) {
	for node := range ast.Preorder(file) {
		if declared, ok := node.(*ast.InterfaceType); ok {
			for _, method := range declared.Methods.List {
				for _, name := range method.Names {
					names[name.Name] = true
				}
			}
		}
	}
}

// A sourceFile adds the declarations of one file to a graph.
type sourceFile struct {
	useGraph
	pkg                       string
	isTest, inFirst, inSecond bool
	// imports holds the import paths by the names that the file uses.
	imports map[string]string
	// inInterfaces holds the names of the methods of the package's interfaces.
	inInterfaces map[string]bool
}

// setupSymbol returns the symbol of the file's setup. The setup of test files does not run for the package's importers.
func (f sourceFile) setupSymbol() symbol {
	if f.isTest {
		return testSymbol(f.pkg, "TestMain")
	}
	return symbol{pkg: f.pkg, name: setup}
}

func (f sourceFile) addFile(file *ast.File) {
	f.mention(testSymbol(f.pkg, "TestMain"), f.pkg, setup)
	for _, spec := range file.Imports {
		path := strings.Trim(spec.Path.Value, "\"`")
		name := f.names[path]
		if spec.Name != nil {
			name = spec.Name.Name
		}
		f.imports[name] = path
		if f.inFirst {
			f.mention(f.setupSymbol(), path, setup)
		}
		if name == "." { // The search cannot tell which names belong to that package.
			f.add(f.setupSymbol(), difference)
		}
	}
	for _, decl := range file.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			f.addFunction(decl)
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				switch spec := spec.(type) {
				case *ast.TypeSpec:
					f.addDeclaration(spec.Name.Name, spec)
				case *ast.ValueSpec:
					for _, name := range spec.Names {
						f.addDeclaration(name.Name, spec)
					}
				}
			}
		}
	}
}

// addFunction adds a function or a method. A method that an interface can call is also a part of its type.
func (f sourceFile) addFunction(decl *ast.FuncDecl) {
	if decl.Recv == nil {
		f.addDeclaration(decl.Name.Name, decl)
		return
	}
	if !decl.Name.IsExported() || f.isTest { // A test file can add a method to a type that it does not declare.
		f.addDeclaration("."+decl.Name.Name, decl)
	}
	if !decl.Name.IsExported() && !f.inInterfaces[decl.Name.Name] {
		return
	}
	for node := range ast.Preorder(decl.Recv.List[0].Type) {
		if receiver, ok := node.(*ast.Ident); ok {
			f.addDeclaration(receiver.Name, decl)
			return
		}
	}
}

func (f sourceFile) addDeclaration(name string, node ast.Node) {
	user := symbol{f.pkg, name, f.isTest}
	if name == setup || name == "_" {
		user = f.setupSymbol()
	}
	if !f.inFirst {
		// A test of the first stage cannot mention a name that only the second stage declares.
		if user == f.setupSymbol() {
			f.add(user, difference)
		}
		return
	}
	if !f.inSecond {
		f.add(user, difference)
	}
	f.addUses(user, node)
}

func (f sourceFile) addUses(user symbol, root ast.Node) {
	ast.Inspect(root, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.Ident:
			f.mention(user, f.pkg, node.Name)
		case *ast.Field: // The name of a field or a parameter is no use of a symbol.
			f.addUses(user, node.Type)
			return false
		case *ast.BasicLit:
			if text, err := strconv.Unquote(node.Value); err == nil && node.Kind == token.STRING && slices.Contains(stageVariables, text) {
				f.add(user, difference)
			}
		case *ast.SelectorExpr:
			f.mention(user, f.pkg, "."+node.Sel.Name)
			if qualifier, ok := node.X.(*ast.Ident); ok && f.imports[qualifier.Name] != "" {
				path := f.imports[qualifier.Name]
				f.mention(user, path, node.Sel.Name)
				if f.shortened[path] {
					f.add(user, difference)
				}
			}
			f.addUses(user, node.X)
			return false
		}
		return true
	})
}

// mention adds the use of a name. Only a package's own tests can use the declarations of its test files.
func (f sourceFile) mention(user symbol, pkg, name string) {
	f.add(user, symbol{pkg: pkg, name: name})
	if f.isTest && pkg == f.pkg {
		f.add(user, testSymbol(pkg, name))
	}
}
