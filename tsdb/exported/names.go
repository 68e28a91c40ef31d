package exported

import (
	"slices"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// prefix is prepended to the name of a renamed label.
const prefix = model.ExportedLabelPrefix

// maxDepth is the maximum number of repeated exported_ prefixes that Split translates. A matcher on a
// name with more prefixes is applied unchanged to the stored labels. Its result is wrong only for
// series that have the original label and every name with fewer prefixes.
const maxDepth = 8

// Names holds the names of the labels that muster adds to series.
type Names []string

// NamesOf returns the names of the given labels.
func NamesOf(added labels.Labels) Names {
	var out Names
	added.Range(func(l labels.Label) { out = append(out, l.Name) })
	return out
}

// Rename renames each label in b whose name is in n to the first unused exported_ name.
func (n Names) Rename(b *labels.Builder) {
	for _, name := range n {
		n.rename(b, name)
	}
}

// rename renames one label, and returns the number of names that it has tried: 0 if b lacks the label.
func (n Names) rename(b *labels.Builder, name string) int {
	value := b.Get(name)
	if value == "" {
		return 0
	}
	to, depth := n.After(name), 1
	for ; b.Get(to) != ""; depth++ {
		to = n.After(to)
	}
	b.Del(name).Set(to, value)
	return depth
}

// After returns the next name to try when a renamed label's name is taken, by adding
// exported_ prefixes.
func (n Names) After(name string) string {
	name = prefix + name
	for slices.Contains(n, name) {
		name = prefix + name
	}
	return name
}

// Part selects a subset of a tenant's series by their stored labels.
type Part struct {
	// Matchers apply to the stored labels.
	Matchers []*labels.Matcher
	// Label is the name under which the selected series store the label that was passed to Split as its
	// label argument.
	Label string
}

// Split translates matchers on the labels that queries show, which may have been renamed to
// exported_<name>, into disjoint selections on stored labels. ms must not contain matchers on the
// labels that muster adds. The label argument is the name of a label whose values the caller needs,
// or "".
//
// The result is a single part with ms unchanged, unless a matcher or the label argument may refer
// to a renamed label.
func (n Names) Split(ms []*labels.Matcher, label string) []Part {
	parts := []Part{{ms, label}}
	for _, name := range slices.Backward(n) { // undo the renames in the reverse order of Rename
		var next []Part
		for _, p := range parts {
			next = append(next, n.undo(name, p)...)
		}
		parts = next
	}
	return parts
}

// undo rewrites a selection's matchers to reverse the renaming of one label. The label is shown
// under the first exported_ name that a series does not already use, so undo returns one selection
// for each possible name.
func (n Names) undo(name string, p Part) []Part {
	taken := n.mentioned(name, p)
	var out []Part
	var full []*labels.Matcher // matchers requiring that the series has all the shorter exported_ names
	for _, free := range taken {
		one := Part{slices.Clone(full), p.Label}
		for _, m := range p.Matchers {
			if m.Name == free {
				m = renamed(m, name)
			}
			one.Matchers = append(one.Matchers, m)
		}
		if p.Label == free {
			one.Label = name
		}
		one.Matchers = append(one.Matchers, absent(free))
		out = append(out, one)
		full = append(full, present(free))
	}
	return append(out, Part{append(full, p.Matchers...), p.Label})
}

// mentioned returns the exported_ names that the given label could be renamed to, shortest
// first. The list ends with the longest such name that appears in p.Matchers or p.Label.
func (n Names) mentioned(name string, p Part) []string {
	var all []string
	last := 0
	for to := n.After(name); len(all) < maxDepth; to = n.After(to) {
		all = append(all, to)
		if p.Label == to || slices.ContainsFunc(p.Matchers, func(m *labels.Matcher) bool { return m.Name == to }) {
			last = len(all)
		}
	}
	return all[:last]
}

// List translates stored label names into the names that queries show, excluding the labels that
// muster adds. The callback reports whether any series has all the given labels. It is called only
// if both a label and its exported_ name are in use.
func (n Names) List(stored []string, some func(names ...string) (bool, error)) ([]string, error) {
	shown := slices.Clone(stored)
	for _, name := range n {
		if !slices.Contains(shown, name) {
			continue
		}
		shown = slices.DeleteFunc(shown, func(s string) bool { return s == name })
		with := []string{name}
		for to := n.After(name); ; to = n.After(to) {
			if !slices.Contains(shown, to) {
				shown = append(shown, to)
				break
			}
			with = append(with, to)
			ok, err := some(with...)
			if err != nil {
				return nil, err
			}
			if !ok {
				break
			}
		}
	}
	return shown, nil
}

// Having returns matchers for series that have all the given labels.
func Having(names ...string) []*labels.Matcher {
	out := make([]*labels.Matcher, 0, len(names))
	for _, name := range names {
		out = append(out, present(name))
	}
	return out
}

// Lacking returns matchers for series that have none of the given labels.
func Lacking(names ...string) []*labels.Matcher {
	out := make([]*labels.Matcher, 0, len(names))
	for _, name := range names {
		out = append(out, absent(name))
	}
	return out
}

func present(name string) *labels.Matcher {
	return labels.MustNewMatcher(labels.MatchNotEqual, name, "")
}

func absent(name string) *labels.Matcher { return labels.MustNewMatcher(labels.MatchEqual, name, "") }

func renamed(m *labels.Matcher, name string) *labels.Matcher {
	out := *m
	out.Name = name
	return &out
}

// Least returns a lower bound, in sort order, for the names in n, their exported_ forms, and the given
// extra names. Labels whose names sort before this bound are never affected by renaming.
func (n Names) Least(more ...string) string {
	least := prefix
	for _, name := range slices.Concat(n, more) {
		least = min(least, name)
	}
	return least
}
