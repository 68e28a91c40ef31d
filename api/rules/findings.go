package rules

import (
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
)

// findings collects warnings about rule files, so that each appears once for all files.
type findings []*finding

type finding struct {
	effect, remedy    string
	namespaces, names []string
}

// add records that an effect applies to some rules or fields of a namespace. It does nothing without names.
func (all *findings) add(namespace string, names []string, effect, remedy string) {
	if len(names) == 0 {
		return
	}
	i := slices.IndexFunc(*all, func(f *finding) bool { return f.effect == effect })
	if i < 0 {
		i = len(*all)
		*all = append(*all, &finding{effect: effect, remedy: remedy})
	}
	f := (*all)[i]
	f.namespaces = append(f.namespaces, state.Quote(namespace))
	f.names = append(f.names, names...)
}

func (all *findings) texts() (texts []string) {
	for _, f := range *all {
		text := "namespace "
		if len(f.namespaces) > 1 {
			text = "namespaces "
		}
		slices.Sort(f.names)
		text += state.ShortList(f.namespaces) + ": " + f.effect + ": " + state.ShortList(slices.Compact(f.names))
		if f.remedy != "" {
			text += "; " + f.remedy
		}
		texts = append(texts, text)
	}
	return texts
}
