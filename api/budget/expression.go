package budget

import (
	"fmt"
	"strings"

	"github.com/prometheus/prometheus/util/strutil"
)

// Bounds on a PromQL expression, checked before it is parsed. The parser cannot be
// interrupted, and its time grows with the square of the nesting. A long chain of
// operators is deep nesting, too.
const (
	// MaxExpression bounds the whole text in bytes. Dashboards put thousands of values
	// into one selector.
	MaxExpression = 256 << 10
	// maxCode bounds the bytes outside of strings, comments and white space.
	maxCode = 64 << 10
	// maxOperators bounds the operators, which the parser nests in each other.
	maxOperators = 1000
	// maxNesting bounds the brackets that are open at the same time.
	maxNesting = 100
)

// codeByteCost is the memory that the syntax trees of an expression take for each byte outside of strings.
const codeByteCost = 128

// CheckExpression returns an error if a PromQL expression is too long, too deeply nested or too
// expensive to be parsed. The parser finds all other mistakes.
func CheckExpression(text string) error { return new(Patterns).AddExpressions(text) }

func (p *Patterns) addExpression(text string) error {
	if len(text) > MaxExpression {
		return fmt.Errorf("the expression has %d bytes, at most %d are taken: use a shorter selector or several queries", len(text), MaxExpression)
	}
	code, operators, open := 0, 0, 0
	var before byte // the last byte of code
	for i := 0; i < len(text); i++ {
		switch c := text[i]; c {
		case ' ', '\t', '\n', '\r':
			continue
		case '"', '\'', '`':
			begin := i
			if i = stringEnd(text, i); before == '~' && i < len(text) {
				pattern, _ := strutil.Unquote(text[begin : i+1]) // the parser reports the error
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
		return fmt.Errorf("the expression has %d operators, at most %d are taken: use a regular expression in a selector, or several queries", operators, maxOperators)
	case code > maxCode:
		return fmt.Errorf("the expression has %d bytes outside of strings, at most %d are taken: use several queries", code, maxCode)
	}
	return p.Account.Charge(int64(code*codeByteCost + 4*len(text)))
}

// binaryWords are the operators that are written as words.
var binaryWords = map[string]bool{"and": true, "or": true, "unless": true, "atan2": true}

// wordAt is the name, number or keyword at the beginning of the text.
func wordAt(text string) string {
	for i := range len(text) {
		if c := text[i]; c != '_' && c != ':' && c != '.' && (c < '0' || c > '9') && (c|0x20 < 'a' || c|0x20 > 'z') {
			return text[:i]
		}
	}
	return text
}

// stringEnd is the index at which the string that begins at i ends: its closing quote,
// or the end of the text.
func stringEnd(text string, i int) int {
	quote := text[i]
	for i++; i < len(text) && text[i] != quote; i++ {
		if text[i] == '\\' && quote != '`' {
			i++
		}
	}
	return i
}

var errSelectors = fmt.Errorf("the selectors have more than %d bytes together: ask for them one after the other", MaxExpression)

// AddExpressions is CheckExpression for all expressions or selectors of one request, and charges the
// memory for parsing them.
func (p *Patterns) AddExpressions(texts ...string) error {
	all := 0
	for _, text := range texts {
		if err := p.addExpression(text); err != nil {
			return err
		}
		if all += len(text); all > MaxExpression {
			return errSelectors
		}
	}
	return nil
}
