package budget

import (
	"fmt"
	"regexp"
	"regexp/syntax"
	"strings"
)

// Estimated memory needed to compile a regular expression, in bytes.
const (
	patternCost      = 2 << 10
	patternByteCost  = 96       // bytes per byte of the pattern
	instructionCost  = 128      // bytes per compiled instruction, including the matcher's queues
	unicodeClassCost = 32 << 10 // bytes per Unicode class, such as \pL
	// maxAlternatives is the largest number of literal strings into which Prometheus expands a
	// regular expression.
	maxAlternatives = 256
)

// Limits on all regular expressions of one request. Neither compiling an expression nor matching a
// single value can be interrupted.
const (
	maxPatternBytes = 128 << 20
	// maxWideClasses limits the number of character classes such as [^a], for each of which the
	// regexp compiler visits all of Unicode.
	maxWideClasses = 200
	// maxBranches limits the total number of states that a request's regexp matchers can be in at
	// once.
	maxBranches = 50_000
)

var wideClass = regexp.MustCompile(`\[\^|\[:\^|\\[pPDSW]|-\\x|-[^\x00-\x7f]`)

// Patterns charges for the regular expressions of one request before they are compiled.
type Patterns struct {
	Account *Account // memory account to charge; if nil, only the fixed limits apply

	bytes, wideClasses, branches int64
}

// Pattern describes the cost of matching a regular expression.
type Pattern struct {
	// Branches is the number of states that the matcher can be in at once, and Captures is the
	// number of capture groups.
	Branches, Captures int64
}

// Add charges for a regular expression. Any error wraps ErrMemory. Syntax errors are left to the
// regexp compiler.
func (p *Patterns) Add(text string) (Pattern, error) {
	if !strings.ContainsAny(text, `\.+*?()[]{}^$`) { // a plain list of alternatives, which Prometheus matches without compiling it
		branches := int64(strings.Count(text, "|")) + 1
		return Pattern{Branches: branches}, p.charge(int64(len(text)) + branches*patternByteCost)
	}
	if strings.ContainsAny(text, `[\`) {
		p.wideClasses += int64(len(wideClass.FindAllStringIndex(text, maxWideClasses+1)))
	}
	if p.wideClasses > maxWideClasses {
		return Pattern{}, fmt.Errorf("%w: the regular expressions have more than %d negated or Unicode classes: use fewer", ErrMemory, maxWideClasses)
	}
	classes := int64(strings.Count(text, `\p`) + strings.Count(text, `\P`))
	if err := p.charge(patternCost + int64(len(text))*patternByteCost + classes*unicodeClassCost); err != nil {
		return Pattern{}, err
	}
	re, err := syntax.Parse(text, syntax.Perl|syntax.DotNL)
	if err != nil {
		return Pattern{}, nil //nolint:nilerr // the error is reported later, when the regular expression is compiled
	}
	size := measure(re)
	if p.branches += size.branches; p.branches > maxBranches {
		return Pattern{}, fmt.Errorf("%w: the regular expressions have more than %d alternatives, classes and repetitions: use simpler ones", ErrMemory, maxBranches)
	}
	return Pattern{size.branches, int64(re.MaxCap())}, p.charge(size.bytes + 2*size.alternatives*size.longest)
}

func (p *Patterns) charge(n int64) error {
	if p.bytes += n; p.bytes > maxPatternBytes {
		return fmt.Errorf("%w: the regular expressions need more than %d MiB: use shorter ones, with fewer repetitions", ErrMemory, maxPatternBytes>>20)
	}
	return p.Account.Charge(n)
}

// programSize describes the size of a compiled regular expression. The regexp parser's own limits
// keep these numbers from overflowing.
type programSize struct {
	bytes, branches int64
	// alternatives is the number of strings that the regular expression matches, up to
	// maxAlternatives, and the longest field is the length of the longest such string.
	alternatives, longest int64
}

func measure(re *syntax.Regexp) programSize {
	s := programSize{bytes: instructionCost, branches: 1, alternatives: 1}
	switch re.Op {
	case syntax.OpLiteral:
		s.bytes, s.longest = int64(len(re.Rune))*instructionCost, int64(len(re.Rune))
	case syntax.OpCharClass:
		s.bytes, s.longest = instructionCost+16*int64(len(re.Rune)), 1
		for i := 0; i+1 < len(re.Rune); i += 2 {
			s.alternatives += int64(re.Rune[i+1]-re.Rune[i]) + 1
		}
	}
	for _, sub := range re.Sub {
		part := measure(sub)
		s.bytes, s.branches = s.bytes+part.bytes, s.branches+part.branches
		if re.Op == syntax.OpAlternate {
			s.alternatives, s.longest = s.alternatives+part.alternatives, max(s.longest, part.longest)
		} else {
			s.alternatives, s.longest = min(s.alternatives*part.alternatives, maxAlternatives), s.longest+part.longest
		}
	}
	if re.Op == syntax.OpRepeat {
		times := int64(max(re.Max, re.Min, 1))
		s.bytes, s.branches = s.bytes*times, s.branches*times
	}
	s.alternatives = min(s.alternatives, maxAlternatives)
	return s
}
