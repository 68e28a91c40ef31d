package main

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/doc"
	"go/parser"
	"go/token"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// A listedPackage is a package in the output of `go list -json`.
type listedPackage struct {
	ImportPath, Name, Dir              string
	Standard, DepOnly                  bool
	Module                             struct{ Main bool }
	GoFiles, TestGoFiles, XTestGoFiles []string
	Imports, Deps                      []string
}

func (p listedPackage) testFiles() []string { return slices.Concat(p.TestGoFiles, p.XTestGoFiles) }

func (p listedPackage) files() []string { return slices.Concat(p.GoFiles, p.testFiles()) }

// listPackages returns the packages that match the patterns, and all packages that they and their tests import.
func listPackages(tags string, patterns []string) ([]listedPackage, error) {
	const fields = "ImportPath,Name,Dir,Standard,DepOnly,Module,GoFiles,TestGoFiles,XTestGoFiles,Imports,Deps"
	out, err := output("go", append([]string{"list", "-json=" + fields, "-deps", "-test", "-tags=" + tags}, patterns...)...)
	if err != nil {
		return nil, err
	}
	var all []listedPackage
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p listedPackage
		if err := decoder.Decode(&p); err != nil {
			return nil, err
		}
		// -test also lists test binaries, and packages that are compiled again for them: "a/b [a/c.test]".
		path, _, isVariant := strings.Cut(p.ImportPath, " ")
		isListed := slices.ContainsFunc(all, func(other listedPackage) bool { return other.ImportPath == path })
		if strings.HasSuffix(path, ".test") || strings.HasSuffix(p.Name, "_test") || isVariant && isListed {
			continue
		}
		p.ImportPath = path
		if isVariant { // Only a test imports this package.
			p.DepOnly = true
		}
		all = slices.DeleteFunc(all, func(other listedPackage) bool { return other.ImportPath == path })
		all = append(all, p)
	}
	return all, nil
}

func (p listedPackage) parse(file string) (*ast.File, error) {
	return parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, file), nil, parser.ParseComments|parser.SkipObjectResolution)
}

var testName = regexp.MustCompile(`^(Test|Fuzz)(\P{Ll}|$)`)

// tests returns the names of the tests, fuzz targets and examples that `go test` runs.
func (p listedPackage) tests() ([]string, error) {
	var names []string
	for _, name := range p.testFiles() {
		file, err := p.parse(name)
		if err != nil {
			return nil, err
		}
		for _, decl := range file.Decls {
			if f, ok := decl.(*ast.FuncDecl); ok && f.Recv == nil && f.Name.Name != "TestMain" && testName.MatchString(f.Name.Name) {
				names = append(names, f.Name.Name)
			}
		}
		for _, example := range doc.Examples(file) {
			if example.Output != "" || example.EmptyOutput {
				names = append(names, "Example"+example.Name)
			}
		}
	}
	return names, nil
}
