package querylimit

import (
	"fmt"
	"strings"

	"github.com/prometheus/prometheus/util/strutil"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// Limits on a PromQL expression, checked before it is parsed. The parser cannot be interrupted, and
// its run time is quadratic in the nesting depth. A long chain of operators also counts as deep
// nesting.
const (
	// maxCode is the maximum number of bytes outside strings, comments and white space.
	maxCode = 64 << 10
	// maxOperators is the maximum number of operators, each of which adds a level to the syntax
	// tree.
	maxOperators = 1000
	// maxNesting is the maximum nesting depth of brackets.
	maxNesting = 100
)

// codeByteCost is the memory that an expression's syntax trees need per byte of input outside
// strings.
const codeByteCost = 128

// CheckExpression returns an error if a PromQL expression is too long, too deeply nested or too
// expensive to parse. All other errors are left to the parser.
func CheckExpression(text string) error { return AddExpressions(new(budget.Patterns), text) }

func addExpression(p *budget.Patterns, text string) error {
	if len(text) > budget.MaxExpression {
		return fmt.Errorf("the expression has %d bytes, the limit is %d: use a shorter selector or several queries", len(text), budget.MaxExpression)
	}
	code, operators, open := 0, 0, 0
	var before byte // previous byte outside white space and comments
	for i := 0; i < len(text); i++ {
		switch c := text[i]; c {
		case ' ', '\t', '\n', '\r':
			continue
		case '"', '\'', '`':
			begin := i
			if i = stringEnd(text, i); before == '~' && i < len(text) {
				pattern, _ := strutil.Unquote(text[begin : i+1]) // the parser reports any quoting error later
				if _, err := p.Add(pattern); err != nil {
					return err
				}
			}
		case '#':
			for i < len(text) && text[i] != '\n' && text[i] != '\r' {
				i++
			}
			continue
		case '(', '[', '{':
			if open++; open > maxNesting {
				return fmt.Errorf("more than %d brackets are open at byte %d: use a recording rule for the inner part", maxNesting, i)
			}
		case ')', ']', '}':
			open--
		case '+', '-', '*', '/', '%', '^', '=', '<', '>', '!':
			operators++
		default:
			if word := wordAt(text[i:]); word != "" {
				if binaryWords[strings.ToLower(word)] {
					operators++
				}
				i += len(word) - 1
				code += len(word) - 1
			}
		}
		code, before = code+1, text[min(i, len(text)-1)]
	}
	switch {
	case operators > maxOperators:
		return fmt.Errorf("the expression has %d operators, the limit is %d: use a regular expression in a selector, or several queries", operators, maxOperators)
	case code > maxCode:
		return fmt.Errorf("the expression has %d bytes outside of strings, the limit is %d: use several queries", code, maxCode)
	}
	return p.Account.Charge(int64(code*codeByteCost + 4*len(text)))
}

// binaryWords is the set of binary operators that are written as keywords.
var binaryWords = map[string]bool{"and": true, "or": true, "unless": true, "atan2": true, "bitand": true, "bitor": true, "bitxor": true}

// wordAt returns the identifier, number or keyword at the start of text.
func wordAt(text string) string {
	for i := range len(text) {
		if c := text[i]; c != '_' && c != ':' && c != '.' && (c < '0' || c > '9') && (c|0x20 < 'a' || c|0x20 > 'z') {
			return text[:i]
		}
	}
	return text
}

// stringEnd returns the index of the closing quote of the string literal that starts at i, or the
// end of the text if it is unterminated.
func stringEnd(text string, i int) int {
	quote := text[i]
	for i++; i < len(text) && text[i] != quote; i++ {
		if text[i] == '\\' && quote != '`' {
			i++
		}
	}
	return i
}

var errSelectors = fmt.Errorf("the selectors total more than %d bytes: send them in separate requests", budget.MaxExpression)

// AddExpressions checks all expressions or selectors of one request like CheckExpression, and
// charges for the memory needed to parse them.
func AddExpressions(p *budget.Patterns, texts ...string) error {
	all := 0
	for _, text := range texts {
		if err := addExpression(p, text); err != nil {
			return err
		}
		if all += len(text); all > budget.MaxExpression {
			return errSelectors
		}
	}
	return nil
}
