package cli

import (
	"fmt"

	"github.com/muster-metrics/muster/cluster/state"
)

// groupedWarnings lets the tenants of a split import print each kind of warning once.
type groupedWarnings struct {
	first []groupedWarning
	// tenants holds, by kind, the tenants that have a warning.
	tenants map[string][]string
}

type groupedWarning struct{ kind, text string }

func (im *importRun) warn(lines ...string) {
	for _, line := range lines {
		im.warnLike(line, line)
	}
}

// warnLike prints a warning, unless a tenant has had one of its kind. It is silent after an interruption, which fails
// every read.
func (im *importRun) warnLike(kind, text string) {
	if im.c.Context.Err() != nil {
		return
	}
	g := im.grouped
	if g == nil || im.prefix == "" {
		warn(im.c, text)
		return
	}
	if g.tenants[kind] == nil {
		g.first = append(g.first, groupedWarning{kind, text})
		warn(im.c, im.prefix+text)
	}
	g.tenants[kind] = append(g.tenants[kind], im.Tenant)
}

// releaseGrouped names the tenants whose warnings were not printed.
func (im *importRun) releaseGrouped() {
	if im.grouped == nil {
		return
	}
	for _, w := range im.grouped.first {
		if all := im.grouped.tenants[w.kind]; len(all) > 1 {
			warn(im.c, fmt.Sprintf("tenants %s have the same warning as tenant %s: %.100s", state.ShortList(all[1:]), all[0], w.text))
		}
	}
}
