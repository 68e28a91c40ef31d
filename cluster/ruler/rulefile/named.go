package rulefile

import (
	"strings"
	"text/template/parse"
)

const (
	// rootName starts the name that Prometheus gives to a label's or annotation's own template.
	rootName = "__alert_"
	// maxInclusion limits the text of all calls of named templates, as a multiple of the text that defines them. It
	// bounds the time that the analysis of a file takes.
	maxInclusion = 32
)

// namedTemplates holds the templates that one label or annotation defines.
type namedTemplates struct {
	byName    map[string]*namedTemplate
	bytesLeft int
}

type namedTemplate struct {
	body      *parse.ListNode
	bytes     int
	isRunning bool
}

// define replaces the named templates with the trees that a text has defined.
func (a *analysis) define(trees map[string]*parse.Tree, text string) {
	a.named = namedTemplates{byName: map[string]*namedTemplate{}, bytesLeft: maxInclusion * len(text)}
	for name, tree := range trees {
		if name == rootName {
			continue
		}
		if strings.HasPrefix(name, rootName) { // a call could reach the label's own template
			a.refuse("the name of a template must not start with %s: rename it", rootName)
		}
		a.named.byName[name] = &namedTemplate{body: tree.Root, bytes: len(tree.Root.String())}
	}
}

// include charges for a call of a named template as if its text were in place.
func (a *analysis) include(n *parse.TemplateNode, dot value) {
	argument := number // prints "<no value>"
	if n.Pipe != nil {
		argument = a.pipeline(n.Pipe, dot)
	}
	called := a.named.byName[n.Name]
	switch {
	case called == nil:
		a.refuse("the template %.64q is not defined: define it in the same label or annotation", n.Name)
	case called.isRunning:
		a.refuse("the template %.64q calls itself, so its size has no bound: use range", n.Name)
	case called.bytes >= a.named.bytesLeft:
		a.refuse("the calls of named templates repeat the text more than %d times: use fewer calls", maxInclusion)
	}
	if a.err != nil {
		return
	}
	a.named.bytesLeft -= called.bytes + 1
	a.charge(fixed(called.bytes + 1))
	outer := a.variables
	a.variables = []variable{{"$", argument}}
	called.isRunning = true
	a.list(called.body, argument)
	called.isRunning = false
	a.variables = outer
}
