package manual

import (
	"fmt"
	"html/template"
	"io/fs"
	"path"
	"regexp"
	"strings"
	"unicode"

	"github.com/yuin/goldmark"
	"github.com/yuin/goldmark/ast"
	"github.com/yuin/goldmark/extension"
	"github.com/yuin/goldmark/text"
)

const (
	// indexPage lists the other pages under one heading per part. It is the source of the navigation.
	indexPage = "README.md"
	// internals is the part for readers of the code. Its pages are served, but are not in the navigation.
	internals = "Internals"
	// repository serves the files that are outside the manual, such as source code.
	repository = "https://github.com/muster-metrics/muster/blob/main/"
)

// formerAnchor matches a paragraph that keeps the anchor of a renamed heading, so that released links still work.
var formerAnchor = regexp.MustCompile(`^<a id="([\w-]+)"></a>$`)

// book is the parsed manual.
type book struct {
	pages    map[string]*page // by path
	Parts    []part
	sections []*section
}

// part is a group of pages in the navigation, such as the guides.
type part struct {
	Title string
	Links []link
}

type link struct{ Text, Target string }

type page struct {
	Path, Title, Part string
	HTML              template.HTML
	Sections          []*section
}

// section is a heading with the content up to the next heading.
type section struct {
	Page            *page
	Heading, Anchor string
	Level           int

	text         string
	links        []link
	terms        map[string]int // number of occurrences in the text
	headingTerms []string
}

// readBook parses all pages.
func readBook(files fs.FS) (*book, error) {
	b := &book{pages: map[string]*page{}}
	err := fs.WalkDir(files, ".", func(name string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(name) != ".md" {
			return err
		}
		source, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		p, err := parsePage(name, source)
		if err != nil {
			return err
		}
		b.pages[name] = p
		if name != indexPage {
			b.sections = append(b.sections, p.Sections...)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, s := range b.pages[indexPage].Sections[1:] {
		if s.Heading != internals {
			b.Parts = append(b.Parts, part{s.Heading, s.links})
		}
		for _, l := range s.links {
			if b.pages[l.Target] == nil {
				return nil, fmt.Errorf("%s lists the missing page %s", indexPage, l.Target)
			}
			b.pages[l.Target].Part = s.Heading
		}
	}
	for name, p := range b.pages {
		if index := b.pages[path.Join(path.Dir(name), indexPage)]; index != nil && p.Part == "" {
			p.Part = index.Part
		}
	}
	return b, nil
}

// parsePage renders a page, and divides it into sections. HTML in the source is omitted, except for a formerAnchor.
func parsePage(name string, source []byte) (*page, error) {
	markdown := goldmark.New(goldmark.WithExtensions(extension.Table))
	root := markdown.Parser().Parse(text.NewReader(source))
	p := &page{Path: name}
	current := &section{} // collects any content above the title
	for n := root.FirstChild(); n != nil; n = n.NextSibling() {
		if m := formerAnchor.FindSubmatch(n.Lines().Value(source)); m != nil && n.Kind() == ast.KindParagraph {
			n.RemoveChildren(n)
			n.SetAttributeString("id", m[1])
			continue
		}
		content := plainText(n, source)
		if h, ok := n.(*ast.Heading); ok {
			current = &section{Page: p, Heading: content, Anchor: anchorOf(content), Level: h.Level}
			p.Sections = append(p.Sections, current)
			h.SetAttributeString("id", []byte(current.Anchor))
			continue
		}
		current.text += content + " "
		current.links = append(current.links, resolveLinks(n, name, source)...)
	}
	if len(p.Sections) == 0 {
		return nil, fmt.Errorf("%s has no heading", name)
	}
	p.Title = p.Sections[0].Heading
	for _, s := range p.Sections {
		s.index()
	}
	var out strings.Builder
	err := markdown.Renderer().Render(&out, source, root)
	p.HTML = template.HTML(out.String()) //nolint:gosec // rendered from embedded files
	return p, err
}

// resolveLinks returns the links below a node as they were written. It points the links that leave the manual's
// directory to the repository.
func resolveLinks(n ast.Node, name string, source []byte) (all []link) {
	if l, ok := n.(*ast.Link); ok {
		all = append(all, link{plainText(l, source), string(l.Destination)})
		if outside, found := strings.CutPrefix(path.Join(path.Dir(name), string(l.Destination)), "../"); found {
			l.Destination = []byte(repository + outside)
		}
	}
	for child := n.FirstChild(); child != nil; child = child.NextSibling() {
		all = append(all, resolveLinks(child, name, source)...)
	}
	return all
}

// plainText returns a node's text without markup, on one line.
func plainText(root ast.Node, source []byte) string {
	var out []byte
	_ = ast.Walk(root, func(n ast.Node, entering bool) (ast.WalkStatus, error) { // the callback returns no error
		if !entering {
			return ast.WalkContinue, nil
		}
		if n.Type() == ast.TypeBlock {
			out = append(out, ' ')
		}
		switch n := n.(type) {
		case *ast.Text:
			out = append(out, n.Value(source)...)
			if n.SoftLineBreak() {
				out = append(out, ' ')
			}
		case *ast.CodeBlock, *ast.FencedCodeBlock:
			out = append(out, n.Lines().Value(source)...)
		}
		return ast.WalkContinue, nil
	})
	return strings.Join(strings.Fields(string(out)), " ")
}

// anchorOf returns the anchor that GitHub gives a heading, so that links work in the repository too.
func anchorOf(heading string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == ' ':
			return '-'
		case r == '-' || r == '_' || isWordRune(r):
			return unicode.ToLower(r)
		}
		return -1
	}, heading)
}
