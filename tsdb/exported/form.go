package exported

import (
	"slices"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
)

// Origin describes how the series of a block got the exported_ names of one added label. The values are
// stored in block IDs.
type Origin uint8

// The origins. First and Second occur only if a series was written with a gap in its exported_ names.
const (
	Unknown Origin = iota // readers must guess between Last and Kept
	Absent                // no series has such a name
	Last                  // the name with the most prefixes is the renamed label
	Kept                  // the tenant wrote all these names
	First                 // the name with one prefix is the renamed label
	Second                // the name with two prefixes is the renamed label
)

// Form describes how to restore the written labels of a block's series. The zero value assumes nothing.
type Form struct {
	// Origins has one entry for each added label, in the order of their names.
	Origins [2]Origin `json:"origins,omitzero"`
	// Unmarked is true if no source of the block is in the form Marked.
	Unmarked bool `json:"unmarked,omitzero"`
}

var (
	// Marked is the form of series from RenameExactly.
	Marked = Form{Origins: [2]Origin{Last, Last}}
	// Plain is the form of a block without exported_ names.
	Plain = Form{Origins: [2]Origin{Absent, Absent}, Unmarked: true}
	// Guessed is the form of a block that does not record its written names.
	Guessed = Form{Unmarked: true}
)

// IsExact reports whether Restore needs no guess.
func (f Form) IsExact() bool { return !slices.Contains(f.Origins[:], Unknown) }

// Join returns the form of a block that is compacted from blocks of two forms.
func (f Form) Join(other Form) Form {
	f.Unmarked = f.Unmarked && other.Unmarked
	for i, o := range other.Origins {
		switch {
		case f.Origins[i] == Absent:
			f.Origins[i] = o
		case o != Absent && o != f.Origins[i]:
			f.Origins[i] = Unknown
		}
	}
	return f
}

// Narrow returns the form of a block with the given label names, with Absent wherever that applies.
func (n Names) Narrow(f Form, used []string) Form {
	for i, name := range n {
		if !slices.Contains(used, n.After(name)) {
			f.Origins[i] = Absent
		}
	}
	return f
}

// Restore returns the written labels of a series in a block of the given form. For an Unknown origin,
// wroteAs reports whether the series was written with the label name and without the label original.
func (n Names) Restore(ls labels.Labels, f Form, wroteAs func(original, name string, ls labels.Labels) bool) labels.Labels {
	if !f.Unmarked || !f.IsExact() { // an import by release 0.5.0 may have copied marks
		if written, ok := n.restoreMarked(ls); ok {
			return written
		}
	}
	for i, original := range slices.Backward(n) {
		name := n.renamedTo(ls, original, f.Origins[i])
		if name == "" || f.Origins[i] == Unknown && wroteAs(original, name, ls) {
			continue
		}
		ls = labels.NewBuilder(ls).Del(name).Set(original, ls.Get(name)).Labels()
	}
	return ls
}

// renamedTo returns the name under which a series stores its own label original, or "".
func (n Names) renamedTo(ls labels.Labels, original string, o Origin) (last string) {
	if o == Absent || o == Kept {
		return ""
	}
	for name, depth := n.After(original), int(First); ls.Has(name); name, depth = n.After(name), depth+1 {
		if depth == int(o) {
			return name
		}
		last = name
	}
	return last
}

// Candidates returns the result of Restore for every possible guess. It may repeat a label set.
func (n Names) Candidates(ls labels.Labels, f Form) (all []labels.Labels) {
	for kept := range 1 << len(n) {
		guessed := false
		all = append(all, n.Restore(ls, f, func(original, _ string, _ labels.Labels) bool {
			guessed = true
			return kept>>slices.Index(n, original)&1 == 1
		}))
		if !guessed {
			break
		}
	}
	return all
}

// Unmark returns the labels that Rename gives a marked series, and the first form that restores them, or
// Guessed if there is none. It reports false for a series without a mark.
func (n Names) Unmark(ls labels.Labels) (labels.Labels, Form, bool) {
	written, ok := n.restoreMarked(ls)
	if !ok {
		return ls, Form{}, false
	}
	b := labels.NewBuilder(written)
	n.Rename(b)
	stored := b.Labels()
	for first := Last; first <= Second; first++ {
		for second := Last; second <= Second; second++ {
			f := Form{Origins: [2]Origin{first, second}, Unmarked: true}
			if labels.Equal(n.Restore(stored, f, nil), written) {
				return stored, f, true
			}
		}
	}
	return stored, Guessed, true
}

// Involves reports whether a name is in n, with or without exported_ prefixes.
func (n Names) Involves(name string) bool {
	for found := true; found; name, found = strings.CutPrefix(name, prefix) {
		if slices.Contains(n, name) {
			return true
		}
	}
	return false
}
