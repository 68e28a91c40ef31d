package state

import (
	"cmp"
	"path"
	"slices"
	"strings"
)

// patternTree is a trie that finds the patterns matching a tenant ID without trying them all. Patterns
// with a common prefix share a path from the root. The trie stops branching where only one pattern is
// left, and the remainder of that pattern is matched directly.
type patternTree struct {
	// If this trie node is a leaf with a single pattern, `alone` is that pattern and `rest` is the part of
	// it that the path from the root does not cover.
	alone *claim
	rest  string

	end     *claim // the tenant pattern that ends at this trie node, if any
	letters map[byte]*patternTree
	classes []classBranch
	// star is the child trie node for the wildcard *.
	star *patternTree
}

// classBranch is the child for a pattern element that matches one character, such as ?, [a-c] or
// \a.
type classBranch struct {
	element string
	next    *patternTree
}

// add inserts a tenant pattern at this trie node. The rest argument is the part of the
// pattern that the path from the root does not cover.
func (t *patternTree) add(c *claim, rest string) {
	if t.alone == nil && t.end == nil && t.letters == nil && t.classes == nil && t.star == nil {
		t.alone, t.rest = c, rest
		return
	}
	if first := t.alone; first != nil {
		t.alone = nil
		t.branch(first, t.rest)
	}
	t.branch(c, rest)
}

// branch inserts a tenant pattern into the child trie node for the pattern's next
// element.
func (t *patternTree) branch(c *claim, rest string) {
	if rest == "" {
		t.end = c
		return
	}
	n := PatternElement(rest)
	element, rest := rest[:n], rest[n:]
	switch {
	case element == "*":
		if t.star == nil {
			t.star = &patternTree{}
		}
		t.star.add(c, rest)
	case n == 1 && element != "?":
		if t.letters == nil {
			t.letters = map[byte]*patternTree{}
		}
		if t.letters[element[0]] == nil {
			t.letters[element[0]] = &patternTree{}
		}
		t.letters[element[0]].add(c, rest)
	default:
		for _, b := range t.classes {
			if b.element == element {
				b.next.add(c, rest)
				return
			}
		}
		next := &patternTree{}
		next.add(c, rest)
		t.classes = append(t.classes, classBranch{element, next})
	}
}

// PatternElement returns the length of the first element of a path.Match pattern: either a star, or
// an expression that matches one character.
func PatternElement(pattern string) int {
	switch pattern[0] {
	case '\\':
		return min(2, len(pattern))
	case '[':
		for i := 1; i < len(pattern); i++ {
			switch pattern[i] {
			case '\\':
				i++
			case ']':
				return i + 1
			}
		}
		return len(pattern)
	default:
		return 1
	}
}

// patternSearch finds the matching pattern with the highest precedence for a tenant ID.
type patternSearch struct {
	best *claim
	// stars lists the trie nodes for * that were already searched. The first visit to such a
	// node has the longest remainder of the tenant ID, so later visits cannot find more matches.
	stars []*patternTree
}

// search finds the patterns below trie node t that match the remainder of a tenant ID.
func (s *patternSearch) search(t *patternTree, id string) {
	if t.alone != nil {
		if ok, err := path.Match(t.rest, id); ok && err == nil {
			s.offer(t.alone)
		}
		return
	}
	if t.star != nil && !slices.Contains(s.stars, t.star) {
		s.stars = append(s.stars, t.star)
		for i := range len(id) + 1 {
			s.search(t.star, id[i:])
		}
	}
	if id == "" {
		s.offer(t.end)
		return
	}
	if next := t.letters[id[0]]; next != nil {
		s.search(next, id[1:])
	}
	for _, b := range t.classes {
		if ok, err := path.Match(b.element, id[:1]); ok && err == nil {
			s.search(b.next, id[1:])
		}
	}
}

func (s *patternSearch) offer(c *claim) {
	if c != nil && (s.best == nil || comparePatterns(c.pattern, s.best.pattern) < 0) {
		s.best = c
	}
}

// comparePatterns orders patterns by precedence, highest first: longest literal prefix, then
// longest pattern, then byte order.
func comparePatterns(a, b string) int {
	return cmp.Or(
		-cmp.Compare(literalPrefixLen(a), literalPrefixLen(b)),
		-cmp.Compare(len(a), len(b)),
		strings.Compare(a, b),
	)
}
