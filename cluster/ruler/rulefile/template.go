package rulefile

import (
	"fmt"
	"go/token"
	"slices"
	"strings"
	"text/template/parse"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// preamble declares the variables that Prometheus provides.
const preamble = "{{$labels := .Labels}}{{$externalLabels := .ExternalLabels}}{{$externalURL := .ExternalURL}}{{$value := .Value}}"

// Sizes of printed values.
const (
	numberBytes = 24
	timeBytes   = 128
	// errorBytes estimates the message that replaces a failed template, without the text that it quotes.
	errorBytes = 256
)

type kind int

const (
	anyKind kind = iota
	textKind
	numberKind      // a number, a boolean or a histogram
	rootKind        // the initial value of dot
	alertLabelsKind // the unmodified $labels
	labelsKind      // external labels, or the labels of a query's sample
	vectorKind
	sampleKind
)

// A value describes all values that an expression in a template can have.
type value struct {
	kind     kind
	size     bound // when printed
	constant *string
}

var number = value{kind: numberKind, size: fixed(numberBytes)}

func textOf(size bound) value { return value{kind: textKind, size: size} }

// part returns a value that is contained in v.
func (v value) part(k kind) value { return value{kind: k, size: v.size} }

// or returns a value that may be v or w.
func (v value) or(w value) value {
	either := value{size: v.size.atLeast(w.size)}
	if v.kind == w.kind {
		either.kind = v.kind
	}
	return either
}

type variable struct {
	name  string
	value value
}

// An analysis adds up the cost of all branches of templates. One pass suffices, because loops cannot assign variables.
type analysis struct {
	Cost
	queries   int
	patterns  budget.Patterns
	variables []variable // innermost last
	inRange   bool
	named     namedTemplates
	unknown   []string // the fields of the current template that do not exist
	err       error    // the first refusal
}

func (a *analysis) refuse(format string, args ...any) value {
	if a.err == nil {
		a.err = fmt.Errorf(format, args...)
	}
	return value{}
}

func (a *analysis) template(text string) {
	a.charge(fixed(len(text)))
	if a.err != nil || !strings.Contains(text, "{{") {
		return
	}
	tree := parse.New(rootName)
	tree.Mode = parse.SkipFuncCheck
	defined := map[string]*parse.Tree{}
	if _, err := tree.Parse(preamble+text, "", "", defined); err != nil {
		a.err = err
		return
	}
	a.define(defined, text)
	root := value{kind: rootKind, size: bound{input: 1}}
	a.variables = []variable{{"$", root}}
	a.charge(fixed(errorBytes))
	a.list(tree.Root, root)
}

func (a *analysis) leaveScope(variables int) { a.variables = a.variables[:variables] }

func (a *analysis) list(list *parse.ListNode, dot value) {
	if list == nil {
		return
	}
	defer a.leaveScope(len(a.variables))
	for _, n := range list.Nodes {
		switch n := n.(type) {
		case *parse.TextNode:
			if a.inRange { // the template's length covers other text
				a.charge(fixed(len(n.Text)))
			}
		case *parse.ActionNode:
			v := a.pipeline(n.Pipe, dot)
			if len(n.Pipe.Decl) == 0 {
				a.charge(v.size)
			}
		case *parse.IfNode:
			a.branch(&n.BranchNode, dot)
		case *parse.WithNode:
			a.branch(&n.BranchNode, dot)
		case *parse.RangeNode:
			a.branch(&n.BranchNode, dot)
		case *parse.TemplateNode:
			a.include(n, dot)
		case *parse.BreakNode, *parse.ContinueNode:
		default:
			a.refuse("%.64q is not supported: write the text in place", n)
		}
	}
}

func (a *analysis) branch(n *parse.BranchNode, dot value) {
	defer a.leaveScope(len(a.variables))
	v := a.pipeline(n.Pipe, dot)
	switch n.NodeType {
	case parse.NodeRange:
		a.loop(n, v)
	case parse.NodeWith:
		a.list(n.List, v)
	default:
		a.list(n.List, dot)
	}
	a.list(n.ElseList, dot)
}

func (a *analysis) loop(n *parse.BranchNode, over value) {
	item := textOf(bound{item: 1})
	key := item
	switch {
	case a.inRange:
		a.refuse("nested range is not supported: print the labels by name")
	case n.Pipe.IsAssign:
		a.refuse("range cannot assign variables: declare them with :=")
	case over.kind == vectorKind:
		a.RangesQuery = true
		key, item = number, item.part(sampleKind)
	case over.kind == alertLabelsKind:
		a.RangesLabels = true
	default:
		a.refuse("range is supported only over a query or the unmodified $labels")
	}
	defer a.leaveScope(len(a.variables))
	for i, declared := range n.Pipe.Decl {
		v := key
		if i == len(n.Pipe.Decl)-1 {
			v = item
		}
		a.variables = append(a.variables, variable{declared.Ident[0], v})
	}
	outside := a.total
	a.total, a.inRange = bound{}, true
	a.list(n.List, item)
	body := a.total
	a.total, a.inRange = outside, false
	a.charge(body.overAllItems())
}

func (a *analysis) pipeline(p *parse.PipeNode, dot value) (result value) {
	for i, command := range p.Cmds {
		if a.err != nil {
			return value{}
		}
		a.charge(fixed(len(command.Args))) // also limits the steps that produce no text
		var args []value
		for _, arg := range command.Args[1:] {
			args = append(args, a.operand(arg, dot, nil))
		}
		if i > 0 {
			args = append(args, result)
		}
		result = a.operand(command.Args[0], dot, args)
	}
	for _, declared := range p.Decl {
		switch name := declared.Ident[0]; {
		case !p.IsAssign:
			a.variables = append(a.variables, variable{name, result})
		case a.inRange:
			a.refuse("range cannot assign variables: print each item directly")
		default:
			v := a.lookup(name)
			*v = v.or(result) // the assignment may be in a branch that is not taken
		}
	}
	return result
}

func (a *analysis) lookup(name string) *value {
	for i, v := range slices.Backward(a.variables) {
		if v.name == name {
			return &a.variables[i].value
		}
	}
	return new(a.refuse("undefined variable %.64q", name))
}

func (a *analysis) operand(n parse.Node, dot value, args []value) value {
	switch n := n.(type) {
	case *parse.IdentifierNode:
		return a.call(n.Ident, args)
	case *parse.FieldNode:
		return a.fields(dot, n.Ident, args)
	case *parse.VariableNode:
		return a.fields(*a.lookup(n.Ident[0]), n.Ident[1:], args)
	case *parse.ChainNode:
		return a.fields(a.operand(n.Node, dot, nil), n.Field, args)
	case *parse.PipeNode:
		if len(n.Decl) > 0 { // `and` and `or` may skip the declaration
			return a.refuse("a variable cannot be set in parentheses: use a separate action")
		}
		return a.pipeline(n, dot)
	case *parse.DotNode:
		return dot
	case *parse.StringNode:
		return value{kind: textKind, size: fixed(len(n.Text)), constant: &n.Text}
	case *parse.NumberNode:
		if n.IsComplex {
			return value{size: fixed(3 * numberBytes)}
		}
		return number
	case *parse.BoolNode, *parse.NilNode:
		return number
	}
	return a.refuse("%.64q is not supported", n)
}

// fields follows a chain of fields, keys or methods, of which the last receives the arguments.
func (a *analysis) fields(v value, names []string, args []value) value {
	for _, name := range names {
		v = a.field(v, name)
	}
	if len(args) == 0 || len(names) == 0 {
		return v
	}
	if method := names[len(names)-1]; method != "Format" || args[0].constant == nil {
		return a.refuse("arguments for %.64q are not supported: only the method Format accepts one, which must be a constant", method)
	}
	formatted := textOf(args[0].size.times(4))
	a.charge(formatted.size)
	return formatted
}

var fieldKinds = map[kind]map[string]kind{
	rootKind:   {"Labels": alertLabelsKind, "ExternalLabels": labelsKind, "ExternalURL": textKind, "Value": numberKind},
	sampleKind: {"Labels": labelsKind, "Value": numberKind},
}

func (a *analysis) field(v value, name string) value {
	switch v.kind {
	case alertLabelsKind, labelsKind:
		return v.part(textKind)
	case rootKind, sampleKind:
		if fieldKinds[v.kind][name] == anyKind {
			a.unknown = append(a.unknown, "."+name)
		}
		return v.part(fieldKinds[v.kind][name])
	case textKind:
		a.unknown = append(a.unknown, "."+name)
	}
	switch {
	case token.IsExported(name) && !slices.Contains(cheapMembers, name):
		return a.refuse("the field or method %.64q is not supported: compute the value in the expression", name)
	case v.kind == numberKind && name != "String":
		return v
	}
	a.charge(v.size)
	return value{size: v.size.atLeast(fixed(timeBytes))}
}

// cheapMembers lists the supported fields and methods of samples, histograms, times and durations. Other methods of a
// histogram allocate all buckets between its spans.
var cheapMembers = strings.Fields(`Labels ExternalLabels ExternalURL Value String
	Count Sum Schema ZeroCount ZeroThreshold CounterResetHint PositiveBuckets NegativeBuckets PositiveSpans NegativeSpans CustomValues
	Format UTC Local Location IsZero IsDST Unix UnixMilli UnixMicro UnixNano Year YearDay Month Day Weekday Hour Minute Second Nanosecond
	Abs Hours Minutes Seconds Milliseconds Microseconds Nanoseconds`)
