package history

import (
	"hash/maphash"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/exported"
)

var stampSeed = maphash.MakeSeed()

// Stamps returns a stamp for the part of each block that the plan reads. The IDs are valid within this process.
func (p *Plan) Stamps() []tsdb.Stamp {
	type contents struct {
		id   ulid.ULID
		form exported.Form
	}
	stamps := make([]tsdb.Stamp, len(p.needs))
	for i, n := range p.needs {
		stamps[i] = tsdb.Stamp{ID: maphash.Comparable(stampSeed, contents{n.ID, n.Form}), Mint: n.period.Begin, Maxt: n.period.End}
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
