package exported

import (
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/prometheus/model/labels"
)

// Mark is the reserved label that records how a series' labels were renamed. It keeps series distinct while
// blocks are merged. Only cluster version 6 uploads it.
//
// Its value is a comma-separated list with one depth for each added label, in the order of their names.
// The depth n means that the series' own label has the nth exported_ name, and 0 that the series was
// written without that label. If the tenant wrote a label named Mark, its value ends the list.
//
// A series has no mark if each depth is the number of consecutive exported_ names that the series has.
const Mark = "__written_names__"

// RenameExactly is like Rename, but adds Mark if Restore needs it. The names in n must be sorted.
func (n Names) RenameExactly(b *labels.Builder) {
	own := b.Get(Mark)
	needed, fields := own != "", make([]string, 0, len(n)+1)
	for _, name := range n {
		depth := n.rename(b, name)
		needed = needed || depth != len(n.taken(b, name))
		fields = append(fields, strconv.Itoa(depth))
	}
	if own != "" {
		fields = append(fields, own)
	}
	if needed {
		b.Set(Mark, strings.Join(fields, ","))
	}
}

// taken returns the consecutive exported_ forms of a name that b has, shortest first.
func (n Names) taken(b *labels.Builder, name string) (all []string) {
	for to := n.After(name); b.Get(to) != ""; to = n.After(to) {
		all = append(all, to)
	}
	return all
}

// Affected returns label names of which a series has at least one if RenameExactly changes it.
func (n Names) Affected() []string { return slices.Concat(n, n.Marking()) }

// Marking returns label names of which a series has at least one if RenameExactly marks it.
func (n Names) Marking() []string {
	all := []string{Mark}
	for _, name := range n {
		// The second form is ambiguous once the renamed label has taken the first.
		all = append(all, n.After(name), n.After(n.After(name)))
	}
	return all
}

// restoreMarked returns the written labels of a marked series. It reports false unless RenameExactly can
// have set the mark, because older blocks have a tenant's own label of that name unchanged.
func (n Names) restoreMarked(ls labels.Labels) (labels.Labels, bool) {
	if !ls.Has(Mark) {
		return ls, false
	}
	fields := strings.SplitN(ls.Get(Mark), ",", len(n)+1)
	if len(fields) < len(n) {
		return ls, false
	}
	b := labels.NewBuilder(ls).Set(Mark, strings.Join(fields[len(n):], ""))
	for i, name := range slices.Backward(n) {
		taken := n.taken(b, name)
		if depth, err := strconv.Atoi(fields[i]); err == nil && 0 < depth && depth <= len(taken) {
			b.Set(name, b.Get(taken[depth-1])).Del(taken[depth-1])
		}
	}
	written := b.Labels()
	n.RenameExactly(b)
	return written, labels.Equal(b.Labels(), ls)
}
