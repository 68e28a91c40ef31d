package prom

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ring"
)

// missingPart is one reason why a query result is incomplete: either slots of a ring for which too
// few stores responded, or the free-form reason in note.
type missingPart struct {
	ring string
	ring.Missing
	note string
}

// maxParts limits the number of items listed in an error message. An operator needs the names of
// the nodes, not every epoch.
const maxParts = 8

// incompleteError returns the error for an incomplete result, with its causes.
func (v completeness) incompleteError() error {
	causes := cause.Set{cause.Incomplete}
	if len(v.silent) > 0 {
		causes = append(causes, cause.NodesSilent)
	}
	if v.noCluster {
		causes = append(causes, cause.NoCluster)
	}
	return cause.Wrap(errors.New(incompleteText(v.state, v.silent, v.missing)), causes...)
}

// incompleteText returns the error message for an incomplete result: first the nodes that did not
// respond, then the ring, slots, stores and period for which too few stores responded.
func incompleteText(st *state.State, silent []string, all []missingPart) string {
	all = joinParts(all)
	var b strings.Builder
	b.WriteString("incomplete answer")
	sep := ": "
	if len(silent) > 0 {
		b.WriteString(sep + unresponsiveText(silent))
		sep = "; "
	}
	for i, l := range all {
		if i == maxParts {
			fmt.Fprintf(&b, "; and %d more", len(all)-i)
			break
		}
		if i > 0 {
			sep = "; "
		}
		if l.note != "" {
			b.WriteString(sep + l.note)
			continue
		}
		fmt.Fprintf(&b, "%sring %q slots %s: %d of %d needed stores responded, missing %s, from %s to %s", sep,
			l.ring, slotRanges(l.Slots), l.Have, l.Need, storeNames(st, l.Silent), timeText(l.Period.Begin), timeText(l.Period.End))
	}
	return b.String()
}

// unresponsiveText returns a phrase that lists unresponsive nodes, such as "n1 and n2 do not
// answer".
func unresponsiveText(nodes []string) string {
	last := len(nodes) - 1
	if last == 0 {
		return nodes[0] + " does not answer"
	}
	return strings.Join(nodes[:last], ", ") + " and " + nodes[last] + " do not answer"
}

// joinParts merges the reasons for an incomplete result that name the same missing stores, because
// the selects of one query usually differ in little else.
func joinParts(all []missingPart) []missingPart {
	var out []missingPart
next:
	for _, l := range all {
		for i := range out {
			o := &out[i]
			if l.note != "" && l.note == o.note {
				continue next
			}
			if l.note == "" && o.note == "" && o.ring == l.ring && o.Need == l.Need && o.Have == l.Have && slices.Equal(o.Silent, l.Silent) {
				o.Slots = append(o.Slots, l.Slots...)
				o.Period = ring.Period{Begin: min(o.Period.Begin, l.Period.Begin), End: max(o.Period.End, l.Period.End)}
				continue next
			}
		}
		l.Slots = slices.Clone(l.Slots)
		out = append(out, l)
	}
	return out
}

// slotRanges formats slot numbers as ranges, such as "0-3,7".
func slotRanges(slots []int) string {
	slots = slices.Clone(slots)
	slices.Sort(slots)
	slots = slices.Compact(slots)
	var parts []string
	for i := 0; i < len(slots); {
		j := i
		for j+1 < len(slots) && slots[j+1] == slots[j]+1 {
			j++
		}
		part := fmt.Sprint(slots[i])
		if j > i {
			part = fmt.Sprintf("%d-%d", slots[i], slots[j])
		}
		parts = append(parts, part)
		i = j + 1
	}
	if len(parts) > maxParts {
		parts = append(parts[:maxParts:maxParts], fmt.Sprintf("… (%d slots)", len(slots)))
	}
	return strings.Join(parts, ",")
}

// storeNames returns the node names for the given stores. For a store that is no longer on its
// node, it adds the store's number and current location.
func storeNames(st *state.State, stores []ring.Store) string {
	parts := make([]string, 0, len(stores))
	for _, s := range stores {
		switch known := st.Store(s); {
		case known == nil:
			parts = append(parts, fmt.Sprintf("store %d", s))
		case st.Holder(s) != nil:
			parts = append(parts, known.GetNode())
		case known.GetLost() != 0:
			parts = append(parts, fmt.Sprintf("%s (its former store %d)", known.GetNode(), s))
		default:
			parts = append(parts, fmt.Sprintf("%s (its former store %d is %s)", known.GetNode(), s, st.StoreLocation(s)))
		}
	}
	return strings.Join(parts, ", ")
}

func timeText(ms int64) string {
	t := time.UnixMilli(ms).UTC()
	if y := t.Year(); y < 1 || y > 9999 {
		if ms < 0 {
			return "the beginning"
		}
		return "the end"
	}
	return t.Format(time.RFC3339)
}
