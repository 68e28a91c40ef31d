package fold

import (
	"cmp"
	"slices"
)

// A candidate is a series that is among the best of its group at some steps.
type candidate struct {
	row
	places int // the number of those steps
}

// A place holds a signed value.
type place struct {
	value  float64
	holder *candidate
}

const (
	rankingBytes = 24     // of an empty step
	placeBytes   = 2 * 16 // with the spare capacity of its step
)

// A ranking has the K greatest signed values of each step in descending order. NaN is the least, and the first series
// wins among equal values.
type ranking [][]place

// add adds the values of a series, and returns the change in memory.
func (r ranking) add(p *Plan, id identity, values []stepValue) (bytes int64) {
	var own *candidate
	tie := tieBreaker{own: id}
	for _, v := range values {
		best, signed := r[v.step], p.signed(v.value)
		at := len(best)
		for at > 0 && !(signed < best[at-1].value) && tie.isAhead(signed, best[at-1]) {
			at--
		}
		if at == p.K {
			continue
		}
		if own == nil {
			own = &candidate{identity: id}
			bytes += id.bytes()
		}
		if len(best) == p.K {
			bytes -= best[p.K-1].release()
			best = best[:p.K-1]
		}
		own.places++
		bytes += placeBytes
		r[v.step] = slices.Insert(best, at, place{signed, own})
	}
	return bytes
}

// release returns the memory that a lost place frees.
func (p place) release() (bytes int64) {
	p.holder.places--
	if p.holder.places > 0 {
		return placeBytes
	}
	return placeBytes + p.holder.bytes()
}

// A tieBreaker remembers the last comparison of labels, because constant series are tied with the same one at each step.
type tieBreaker struct {
	own     identity
	other   *candidate
	isFirst bool
}

// isAhead reports whether a value ranks before a place.
func (t *tieBreaker) isAhead(v float64, p place) bool {
	if order := cmp.Compare(v, p.value); order != 0 {
		return order > 0
	}
	if t.other != p.holder {
		t.other, t.isFirst = p.holder, t.own.compare(p.holder.identity) < 0
	}
	return t.isFirst
}

// rows returns the candidates in their order, each with the values of its places. It empties the ranking.
func (r ranking) rows(p *Plan) (out []row) {
	var all []*candidate
	for step, best := range r {
		for _, held := range best {
			if held.holder.values == nil {
				all = append(all, held.holder)
				held.holder.values = make([]stepValue, 0, held.holder.places)
			}
			held.holder.values = append(held.holder.values, stepValue{step, p.signed(held.value)})
		}
		r[step] = nil
	}
	for _, c := range all {
		out = append(out, c.row)
	}
	sortRows(out)
	return out
}
