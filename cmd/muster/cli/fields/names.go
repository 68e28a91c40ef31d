package fields

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
)

// AsServed returns a field's list of names in the order in which the server stores it. It may modify the list.
func AsServed(path string, names []string) []string {
	if path != state.RulesAlsoField {
		return names
	}
	slices.Sort(names)
	return slices.Compact(names)
}
