package migrate

import (
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-metrics/muster/cluster/state"
)

// tenantPattern is a tenant name or glob pattern from a hashring.
type tenantPattern struct {
	text     string
	hashring int // index of the hashring in the file
	// prefix and suffix are the literal text before the first and after the last special character.
	// For a plain name, both are the entire name.
	prefix, suffix string
}

func patternOf(text string, hashring int) tenantPattern {
	return tenantPattern{text, hashring, literalPrefix(text), literalSuffix(text)}
}

func (p tenantPattern) isName() bool { return literalPrefix(p.text) == p.text }

// overlaps reports whether some tenant may match both patterns. The result is exact if one pattern
// is a plain name; otherwise only the prefixes and suffixes are compared.
func (p tenantPattern) overlaps(o tenantPattern) bool {
	begins := strings.HasPrefix(p.prefix, o.prefix) || strings.HasPrefix(o.prefix, p.prefix)
	ends := strings.HasSuffix(p.suffix, o.suffix) || strings.HasSuffix(o.suffix, p.suffix)
	switch {
	case !begins || !ends:
		return false
	case len(o.prefix) == len(o.text):
		ok, _ := path.Match(p.text, o.text)
		return ok
	case len(p.prefix) == len(p.text):
		ok, _ := path.Match(o.text, p.text)
		return ok
	default:
		return true
	}
}

// literalSuffix returns the part of a pattern after its last special character.
func literalSuffix(pattern string) string {
	i := strings.LastIndexAny(pattern, `*?]\`) + 1
	if i > 0 && i < len(pattern) && pattern[i-1] == '\\' {
		i++ // skip the character that the backslash escapes
	}
	return pattern[i:]
}

// hasOwnExample builds one tenant ID that matches p and reports whether none of the other patterns
// match it. This cheap test decides most cases without a full search.
func (p tenantPattern) hasOwnExample(others []tenantPattern) bool {
	var id strings.Builder
	for _, e := range elementsOf(p.text) {
		if e.star {
			id.WriteString("0zq")
		} else if i := strings.IndexFunc(otherLetters, func(c rune) bool { return e.match[c] }); i >= 0 {
			id.WriteByte(otherLetters[i])
		}
	}
	ok, _ := path.Match(p.text, id.String())
	return ok && state.ValidTenantID(id.String()) && !slices.ContainsFunc(others, func(o tenantPattern) bool {
		ok, _ := path.Match(o.text, id.String())
		return ok
	})
}

// thanosPrefers reports whether pattern a takes precedence over b in Thanos, where the first
// hashring wins.
func thanosPrefers(a, b tenantPattern) bool { return a.hashring < b.hashring }

// musterPrefers reports whether pattern a takes precedence over b in muster: a plain name wins,
// then the longest literal prefix, then the longest pattern, then the lexicographically smallest.
func musterPrefers(a, b tenantPattern) bool {
	x, y := len(literalPrefix(a.text)), len(literalPrefix(b.text))
	switch {
	case a.isName() != b.isName():
		return a.isName()
	case x != y:
		return x > y
	case len(a.text) != len(b.text):
		return len(a.text) > len(b.text)
	default:
		return a.text < b.text
	}
}

// The functions below compare patterns by the tenant IDs that they match. They search for an ID by
// simulating a nondeterministic finite automaton. Its state, called a position, is the set of all
// pattern offsets reachable with the characters read so far.

// element is one element of a glob pattern: a star, or a matcher for a single character.
type element struct {
	star  bool
	match [128]bool // matching ASCII characters; unused for a star
}

// elementsOf splits a path.Match pattern into its elements.
func elementsOf(pattern string) []element {
	var out []element
	for len(pattern) > 0 {
		n := state.PatternElement(pattern)
		e := element{star: pattern[:n] == "*"}
		for c := range e.match {
			if !e.star {
				e.match[c], _ = path.Match(pattern[:n], string(rune(c)))
			}
		}
		out, pattern = append(out, e), pattern[n:]
	}
	return out
}

const (
	firstLetters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
	otherLetters = firstLetters + "-._:@=+"
	// maxPlaces limits the number of glob pattern offsets that the search for a matching tenant ID
	// visits, which amounts to about ten seconds. The limit is reached if many patterns overlap.
	maxPlaces = 20_000_000
)

// position is a state of the automaton that matches all glob patterns at once: a sorted list of
// (pattern index, element index) pairs.
type position [][2]int

func (p position) key() string {
	b := make([]byte, 0, 8*len(p))
	for _, at := range p {
		b = strconv.AppendInt(b, int64(at[0]), 36)
		b = append(b, '.')
		b = strconv.AppendInt(b, int64(at[1]), 36)
		b = append(b, ' ')
	}
	return string(b)
}

// findTenant searches for the shortest tenant ID that the `wanted` callback accepts. The callback
// receives the ascending indexes of the patterns that match the ID. The `complete` result is false
// if the search stopped at the maxPlaces limit.
func findTenant(patterns []tenantPattern, wanted func(matching []int) bool) (id string, found, complete bool) {
	elements := make([][]element, len(patterns))
	var start position
	for i, p := range patterns {
		elements[i] = elementsOf(p.text)
		start = enter(start, elements[i], i, 0)
	}
	first, others := distinctLetters(elements, firstLetters), distinctLetters(elements, otherLetters)
	type prefix struct {
		at position
		id string
	}
	seen, queue, places := map[string]bool{}, []prefix{{start, ""}}, 0
	for len(queue) > 0 {
		now := queue[0]
		queue = queue[1:]
		letters := others
		if now.id == "" {
			letters = first
		}
		for _, c := range []byte(letters) {
			next := advance(now.at, elements, c)
			if len(next) == 0 {
				continue
			}
			if places += len(next); places > maxPlaces {
				return "", false, false
			}
			if wanted(matchingAt(next, elements)) {
				return now.id + string(c), true, true
			}
			if k := next.key(); !seen[k] && len(now.id) < 127 {
				seen[k] = true
				queue = append(queue, prefix{next, now.id + string(c)})
			}
		}
	}
	return "", false, true
}

// enter adds an offset in glob pattern i to the automaton's state p, along with the later offsets
// that are reachable by skipping stars.
func enter(p position, of []element, i, at int) position {
	for {
		if slices.Contains(p, [2]int{i, at}) {
			return p
		}
		p = append(p, [2]int{i, at})
		if at == len(of) || !of[at].star {
			return p
		}
		at++
	}
}

// advance returns the state of the glob matching automaton after it consumes the character c.
func advance(p position, elements [][]element, c byte) position {
	var next position
	from := 0 // index in the new state at which the entries of the current glob pattern start
	for k, at := range p {
		if k > 0 && p[k-1][0] != at[0] {
			from = len(next)
		}
		of := elements[at[0]]
		switch {
		case at[1] == len(of):
		case of[at[1]].star:
			next = append(next[:from], enter(next[from:], of, at[0], at[1])...)
		case of[at[1]].match[c]:
			next = append(next[:from], enter(next[from:], of, at[0], at[1]+1)...)
		}
	}
	slices.SortFunc(next, func(a, b [2]int) int { return slices.Compare(a[:], b[:]) })
	return next
}

// matchingAt returns the indexes of the glob patterns that are fully matched in the automaton's
// state p.
func matchingAt(p position, elements [][]element) []int {
	var out []int
	for _, at := range p {
		if at[1] == len(elements[at[0]]) {
			out = append(out, at[0])
		}
	}
	return out
}

// distinctLetters groups the characters that all glob patterns treat alike and returns one
// character per group, so that the search for a tenant ID tries fewer characters.
func distinctLetters(elements [][]element, alphabet string) string {
	var out strings.Builder
	seen := map[string]bool{}
	for _, c := range []byte(alphabet) {
		var kind strings.Builder
		for _, of := range elements {
			for _, e := range of {
				if e.match[c] {
					kind.WriteByte('1')
				} else {
					kind.WriteByte('0')
				}
			}
		}
		if !seen[kind.String()] {
			seen[kind.String()] = true
			out.WriteByte(c)
		}
	}
	return out.String()
}

// winner returns the matching pattern with the highest precedence.
func winner(patterns []tenantPattern, matching []int, prefers func(a, b tenantPattern) bool) tenantPattern {
	out := patterns[matching[0]]
	for _, i := range matching[1:] {
		if prefers(patterns[i], out) {
			out = patterns[i]
		}
	}
	return out
}

// matchesMore reports whether the last pattern matches some tenant that no other pattern matches.
// It also returns true if the search was incomplete.
func matchesMore(patterns []tenantPattern) bool {
	last := len(patterns) - 1
	_, found, complete := findTenant(patterns, func(m []int) bool { return len(m) == 1 && m[0] == last })
	return found || !complete
}

// findConflict searches for a tenant that Thanos and muster would route to different hashrings, and
// returns the pattern that each would use.
func findConflict(patterns []tenantPattern) (id string, thanos, muster tenantPattern, found, complete bool) {
	id, found, complete = findTenant(patterns, func(matching []int) bool {
		if len(matching) < 2 {
			return false
		}
		thanos, muster = winner(patterns, matching, thanosPrefers), winner(patterns, matching, musterPrefers)
		return thanos.hashring != muster.hashring
	})
	return id, thanos, muster, found, complete
}
