package rulefile

import (
	"regexp"
	"regexp/syntax"
	"strings"
)

const (
	// escapeFactor is the most bytes into which quoting or escaping turns one byte.
	escapeFactor = 6
	// verbBytes is the size of the largest float with the largest precision.
	verbBytes = 420
	// elementFactor covers a verb of printf that pads each element of a map or a structure.
	elementFactor = 128

	// Limits on a regular expression and on the text that it searches, since their product determines the run time.
	maxPatternBytes, maxInstructions  = 1024, 2048
	maxSearchFactor, maxSearchedBytes = 256, 4 << 10
)

// call charges for reading a function's arguments or writing its result, and returns the result.
func (a *analysis) call(name string, args []value) value {
	var all bound
	for _, arg := range args {
		all = all.plus(arg.size)
	}
	if len(args) == 0 {
		args = []value{{}} // a function that needs arguments fails when it is expanded
	}
	if v, selects := selection(name, args); selects {
		return v
	}
	v := a.result(name, args, all)
	a.charge(v.size.atLeast(all))
	return v
}

// selection returns the result of a function that only selects an argument, or a part of one.
func selection(name string, args []value) (value, bool) {
	first, last := args[0], args[len(args)-1]
	switch name {
	case "first":
		return last.part(sampleKind), true
	case "label", "strvalue", "safeHtml":
		return last.part(textKind), true
	case "value":
		return last.part(numberKind), true
	case "slice":
		return first.part(first.kind), true
	case "and", "or":
		for _, arg := range args {
			first = first.or(arg)
		}
		return first, true
	case "index":
		switch {
		case len(args) == 2 && first.kind == vectorKind:
			return first.part(sampleKind), true
		case len(args) == 2 && (first.kind == labelsKind || first.kind == alertLabelsKind):
			return first.part(textKind), true
		}
		return value{size: first.size.plus(number.size)}, true
	}
	return value{}, false
}

// result returns the result of a function whose arguments have the total size all.
func (a *analysis) result(name string, args []value, all bound) value {
	switch name {
	case "eq", "ne", "lt", "le", "gt", "ge", "not", "len", "now":
		return number
	case "query":
		if a.inRange {
			return a.refuse("a query inside range is not supported: join the series in one query")
		}
		a.queries++
		return value{kind: vectorKind, size: bound{input: 1}}
	case "sortByLabel":
		return args[len(args)-1].part(vectorKind)
	case "args":
		return value{size: all.plus(fixed(numberBytes * len(args)))}
	case "print", "println", "stripPort", "stripDomain":
		return textOf(all.plus(fixed(len(args))))
	case "title", "toUpper", "toLower", "urlquery", "urlQueryEscape":
		return textOf(all.plus(fixed(len(args))).times(3))
	case "graphLink", "tableLink":
		return textOf(all.times(3).plus(fixed(len("/graph?g0.expr=&g0.tab=0"))))
	case "html", "js":
		return textOf(all.times(escapeFactor).plus(fixed(len(args))))
	case "externalURL", "pathPrefix":
		return textOf(bound{input: 3})
	case "humanize", "humanize1024", "humanizeDuration", "humanizePercentage", "humanizeTimestamp":
		return a.convert(args[0], textOf(fixed(2*numberBytes)))
	case "parseDuration":
		return a.convert(args[0], number)
	case "toTime", "toDuration":
		return a.convert(args[0], value{size: fixed(timeBytes)})
	case "printf":
		return a.printf(args[0], args[1:])
	case "match":
		a.search(args[0], args[len(args)-1])
		return number
	case "reReplaceAll":
		if len(args) != 3 {
			return value{} // fails when it is expanded
		}
		return a.replace(args[0], args[1], args[2])
	}
	return a.refuse("the function %.64q is not supported", name)
}

// convert charges for the error of a conversion, which can quote the text twice.
func (a *analysis) convert(from, to value) value {
	if from.kind != numberKind {
		a.charge(from.size.times(2 * escapeFactor))
	}
	return to
}

var (
	formatVerb    = regexp.MustCompile(`(?s)%[-+# 0]*\d*(?:\.\d*)?.?`)
	unboundedVerb = regexp.MustCompile(`[*\[]|[1-9]\d\d`)
)

func (a *analysis) printf(format value, args []value) value {
	if format.constant == nil {
		return a.refuse("the format of printf must be a constant")
	}
	size := format.size
	for _, verb := range formatVerb.FindAllString(*format.constant, -1) {
		if unboundedVerb.MatchString(verb) {
			return a.refuse("printf does not support %.16q: use no *, no [n], and widths below 100", verb)
		}
		size = size.plus(fixed(len("%!s(MISSING)")))
		if len(args) > 0 && !strings.HasSuffix(verb, "%") {
			size = size.plus(formattedSize(verb, args[0]))
			args = args[1:]
		}
	}
	for _, extra := range args { // printed with their types
		size = size.plus(extra.size).plus(fixed(verbBytes))
	}
	return textOf(size)
}

func formattedSize(verb string, v value) bound {
	switch {
	case verb == "%v", verb == "%s" && v.kind == textKind:
		return v.size
	case v.kind == textKind, v.kind == numberKind:
		return v.size.times(escapeFactor).plus(fixed(verbBytes))
	}
	return v.size.times(elementFactor).plus(fixed(verbBytes))
}

// search charges for compiling and running a regular expression, and returns a lower bound for the length of a match.
func (a *analysis) search(pattern, text value) (shortest int) {
	switch {
	case pattern.constant == nil || len(*pattern.constant) > maxPatternBytes:
		a.refuse("a regular expression must be a constant of at most %d bytes", maxPatternBytes)
	case text.size.exceeds(maxSearchFactor, maxSearchedBytes):
		a.refuse("a regular expression could search too much text: apply it directly to a label")
	case a.err == nil:
		_, a.err = a.patterns.Add(*pattern.constant)
	}
	if a.err != nil {
		return 0
	}
	a.Patterns = append(a.Patterns, *pattern.constant)
	parsed, err := syntax.Parse(*pattern.constant, syntax.Perl)
	if err != nil {
		return 0 // as in Prometheus, the error becomes the template's text
	}
	program, err := syntax.Compile(parsed.Simplify())
	if err != nil || len(program.Inst) > maxInstructions {
		a.refuse("the regular expression %.64q is too large: use fewer repetitions", *pattern.constant)
		return 0
	}
	const bytesPerInstruction, stepsPerByte = 16, 16
	a.charge(fixed(bytesPerInstruction * len(program.Inst)))
	a.charge(text.size.times(float64(len(program.Inst)) / stepsPerByte))
	prefix, _ := program.Prefix()
	return len(prefix)
}

func (a *analysis) replace(pattern, replacement, text value) value {
	if replacement.constant == nil {
		return a.refuse("the replacement of reReplaceAll must be a constant")
	}
	shortest := a.search(pattern, text)
	// Matches do not overlap, so each reference to a group copies the text at most once.
	factor := float64(strings.Count(*replacement.constant, "$"))
	if shortest == 0 {
		factor = max(factor, 1) + replacement.size.fixed
	} else {
		factor = max(factor+replacement.size.fixed/float64(shortest), 1)
	}
	return textOf(text.size.times(factor).plus(replacement.size))
}
