package history

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"
)

const (
	// Step is the time between two points. All nodes note theirs when the cluster's time is a
	// multiple of it.
	Step = 10 * time.Second
	// points is how many are kept: an hour.
	points = 360
	// clockJump is by how many steps the clock may go back before the ring begins anew. Until
	// time has caught up nothing is noted.
	clockJump = 6
)

// stepOf numbers the steps since 1970.
func stepOf(t time.Time) int64 { return t.UnixMilli() / Step.Milliseconds() }

// ring has the last points of each figure.
type ring struct {
	figures []figure
	rows    [][points]float32 // by figure and step; NaN: unknown
	first   int64             // the oldest step that was ever noted
	last    int64             // the newest step; first > last: none
	before  Reading           // at the end of step last
}

func newRing(figures []figure) *ring {
	r := &ring{figures: figures, rows: make([][points]float32, len(figures))}
	r.clear(0)
	return r
}

// clear forgets all points.
func (r *ring) clear(last int64) {
	r.first, r.last = last+1, last
	for f := range r.rows {
		for k := range r.rows[f] {
			r.rows[f][k] = float32(math.NaN())
		}
	}
}

// begin starts to note at the end of a step. What happened since the last point is unknown.
func (r *ring) begin(step int64, now Reading) {
	if r.first > r.last || step < r.last || step-r.last >= points {
		r.clear(step)
	}
	r.skip(step)
	r.last, r.before = step, now
}

// skip makes room for the points up to a step.
func (r *ring) skip(step int64) {
	for s := max(r.last+1, step-points+1); s <= step; s++ {
		for f := range r.rows {
			r.rows[f][s%points] = float32(math.NaN())
		}
	}
}

// note adds the points at the end of a step. If the process was late, the steps between get the
// same rates, and no other values.
func (r *ring) note(step int64, now Reading) {
	if step <= r.last {
		if step < r.last-clockJump {
			r.clear(step)
			r.before = now
		}
		return
	}
	r.skip(step)
	from := max(r.last+1, step-points+1)
	// The steps may be more or fewer than the time that passed: the cluster's time can jump.
	// Readings that are less than a step apart, as after a start, would make peaks.
	seconds := max(now.at.Sub(r.before.at), Step).Seconds()
	for f, of := range r.figures {
		v, since := of.of(now), step
		if of.rate {
			v, since = (v-of.of(r.before))/seconds, from
		}
		if of.shared {
			v /= max(now.Copies, 1)
		}
		for s := since; s <= step; s++ {
			r.rows[f][s%points] = float32(v)
		}
	}
	r.last, r.before = step, now
}

// Points are lists of one length, by the name of their figure. Each has 4 bytes for each point, a
// float32 in little endian. It is how they travel between members, and lie on disk.
type Points struct {
	// End is the number of the last step since 1970.
	End   int64             `json:"end"`
	Lists map[string][]byte `json:"lists"`

	copied bool // the member is down, and another one has answered for it
}

// after returns the points after a step; all: with those that are needed only for the nodes' own
// lists. Histograms have no list for times that no write took.
func (r *ring) after(step int64, all bool) Points {
	p := Points{End: r.last, Lists: map[string][]byte{}}
	from := max(step+1, r.first, r.last-points+1)
	if from > r.last {
		return p
	}
	for f, of := range r.figures {
		if of.local && !all {
			continue
		}
		list, some := make([]byte, 0, 4*(r.last-from+1)), false
		for s := from; s <= r.last; s++ {
			v := r.rows[f][s%points]
			some = some || v > 0
			list = binary.LittleEndian.AppendUint32(list, math.Float32bits(v))
		}
		if some || !of.bucket {
			p.Lists[of.name] = list
		}
	}
	return p
}

var errPoints = errors.New("lists of points differ in length")

// length is how many points each list has.
func (p Points) length() (n int, err error) {
	for name, list := range p.Lists {
		if n == 0 {
			n = len(list) / 4
		}
		if len(list) != 4*n || n > points {
			return 0, fmt.Errorf("%w: %s has %d bytes", errPoints, name, len(list))
		}
	}
	return n, nil
}

// at is a point of a list.
func at(list []byte, k int) float64 {
	return float64(math.Float32frombits(binary.LittleEndian.Uint32(list[4*k:])))
}

// extend adds points that were saved, or that another member has sent. Figures that they do not have
// stay unknown.
func (r *ring) extend(p Points) error {
	n, err := p.length()
	from := p.End - int64(n) + 1
	if err != nil || n == 0 || from < 0 {
		return err
	}
	if r.first > r.last {
		r.first = from
	}
	r.skip(p.End)
	r.last = p.End
	for f, of := range r.figures {
		list := p.Lists[of.name]
		for k := range n {
			v := math.NaN()
			if list != nil {
				v = at(list, k)
			} else if of.bucket {
				v = 0
			}
			r.rows[f][(from+int64(k))%points] = float32(v)
		}
	}
	return nil
}
