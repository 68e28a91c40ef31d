package history

import (
	"slices"
	"strconv"

	"github.com/cespare/xxhash/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb"
)

// Stamps returns a stamp for the part of each block that the plan reads. All nodes compute the same IDs.
func (p *Plan) Stamps() []tsdb.Stamp {
	stamps := make([]tsdb.Stamp, len(p.needs))
	var contents []byte
	for i, n := range p.needs {
		contents = append(contents[:0], n.ID[:]...)
		contents = append(contents, byte(n.Form.Origins[0]), byte(n.Form.Origins[1]))
		contents = strconv.AppendBool(contents, n.Form.Unmarked)
		stamps[i] = tsdb.Stamp{ID: xxhash.Sum64(contents), Mint: n.period.Begin, Maxt: n.period.End}
	}
	return stamps
}

// IsExact reports whether a successful read has returned exactly the samples that Stamps describes. Before the read, it
// reports whether that is possible.
func (p *Plan) IsExact() bool {
	optional := slices.ContainsFunc(p.needs, func(n need) bool { return n.salvage })
	return len(p.Warnings) == 0 && len(p.OnMembers) == 0 && !optional
}

// Catalogue returns the catalogue from which the blocks were chosen, or nil.
func (p *Plan) Catalogue() *catalogue.Catalogue { return p.catalogue }
