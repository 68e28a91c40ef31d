package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"strings"
)

const causesIntroduction = generatedNote + `
# Cause codes

These codes appear in the header [` + "`Muster-Causes`" + `](query.md), or in the state of a rule group. Each keeps its meaning in every release.
`

// exportedName matches a word in a comment that may be the name of a constant.
var exportedName = regexp.MustCompile(`\b[A-Z]\w+`)

// causesPage returns the reference of the codes that a Go file declares, with a row for each const declaration.
func causesPage(path string) ([]byte, error) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	codes := map[string]string{} // by the constant's name
	var rows [][]string
	for _, d := range file.Decls {
		group, ok := d.(*ast.GenDecl)
		if !ok || group.Tok != token.CONST {
			continue
		}
		listed := listCodes(group, codes)
		if listed == "" {
			continue
		}
		if group.Doc == nil {
			return nil, fmt.Errorf("%s: add a comment to the declaration of %s", path, listed)
		}
		rows = append(rows, []string{listed, group.Doc.Text()})
	}
	if len(rows) == 0 {
		return nil, fmt.Errorf("%s declares no constant of the type Code", path)
	}
	p := &page{}
	p.printf(causesIntroduction)
	p.row([]string{"codes", "meaning"}, true)
	for _, row := range rows {
		p.row([]string{withCodes(row[0], codes), withCodes(row[1], codes)}, false)
	}
	return p.Bytes(), nil
}

// listCodes returns a declaration's constants of the type Code with their line comments, and adds them to codes.
func listCodes(group *ast.GenDecl, codes map[string]string) string {
	var listed []string
	for _, spec := range group.Specs {
		constant, ok := spec.(*ast.ValueSpec)
		if !ok || nameOf(constant.Type) != "Code" {
			continue
		}
		text := code(stringOf(constant.Values[0]))
		codes[constant.Names[0].Name] = text
		if constant.Comment != nil {
			text += " (" + strings.TrimSpace(constant.Comment.Text()) + ")"
		}
		listed = append(listed, text)
	}
	return strings.Join(listed, ", ")
}

// withCodes joins a comment's lines, and replaces the names of constants with their codes.
func withCodes(comment string, codes map[string]string) string {
	return exportedName.ReplaceAllStringFunc(strings.Join(strings.Fields(comment), " "), func(name string) string {
		if text, ok := codes[name]; ok {
			return text
		}
		return name
	})
}
