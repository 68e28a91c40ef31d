package fold

import (
	"cmp"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// rowBytes is the memory of a group or a row, without its labels and values.
const rowBytes = 192

// An identity gives a series its place in the order in which the engine would read it.
type identity struct {
	rank   int // the index of a series in a select, or 0 for all series of a fold on the members
	labels labels.Labels
}

func (id identity) compare(other identity) int {
	if id.rank != other.rank {
		return cmp.Compare(id.rank, other.rank)
	}
	return labels.Compare(id.labels, other.labels)
}

func (id identity) bytes() int64 { return rowBytes + int64(id.labels.ByteSize()) }

// A row is a series with its values, or the first series of a group with the group's cells.
type row struct {
	identity
	values []stepValue
	cells  []cell
}

func sortRows(all []row) {
	slices.SortFunc(all, func(a, b row) int { return a.compare(b.identity) })
}

// A group has the identity of its first series that has a value.
type group struct {
	identity
	cells []cell
	best  ranking
}

// groups holds the results of some series.
type groups struct {
	*Plan
	memory *budget.Account
	bytes  int64 // charged so far
	byKey  map[uint64]*group
	rows   []row // without an aggregation
}

func newGroups(p *Plan, memory *budget.Account) *groups {
	return &groups{Plan: p, memory: memory, byKey: map[uint64]*group{}}
}

func (g *groups) charge(bytes int64) error {
	if bytes == 0 {
		return nil
	}
	g.bytes += bytes
	return g.memory.Adjust(bytes)
}

// groupOf returns the group of a series that has a value.
func (g *groups) groupOf(key uint64, id identity) (*group, error) {
	if found := g.byKey[key]; found != nil {
		if id.compare(found.identity) < 0 {
			found.identity = id
		}
		return found, nil
	}
	stepBytes := int64(cellBytes)
	if g.K > 0 {
		stepBytes = rankingBytes
	}
	if err := g.charge(id.bytes() + stepBytes*int64(g.Steps)); err != nil {
		return nil, err
	}
	added := &group{identity: id}
	if g.K > 0 {
		added.best = make(ranking, g.Steps)
	} else {
		added.cells = make([]cell, g.Steps)
	}
	g.byKey[key] = added
	return added, nil
}

// add adds the values of a series. It does not retain the slice.
func (g *groups) add(key uint64, id identity, values []stepValue) error {
	if g.Aggregation == 0 {
		g.rows = append(g.rows, row{identity: id, values: slices.Clone(values)})
		return g.charge(id.bytes() + pointBytes*int64(len(values)))
	}
	to, err := g.groupOf(key, id)
	if err != nil {
		return err
	}
	if g.K > 0 {
		return g.charge(to.best.add(g.Plan, id, values))
	}
	return g.addValues(to.cells, values)
}

// each visits the rows once, in the engine's order. The candidates of a ranking follow a row without values for the first
// series of their group.
func (g *groups) each(visit func(row) error) error {
	sortRows(g.rows)
	for _, r := range g.rows {
		if err := visit(r); err != nil {
			return err
		}
	}
	for _, next := range slices.SortedFunc(maps.Values(g.byKey), func(a, b *group) int { return a.compare(b.identity) }) {
		err := visit(row{identity: next.identity, cells: next.cells})
		for _, r := range next.best.rows(g.Plan) {
			if err == nil {
				err = visit(r)
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}
