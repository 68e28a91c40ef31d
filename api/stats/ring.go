package stats

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"
)

const (
	// Step is the interval at which statistics are recorded. All nodes record a data point when the
	// cluster's time is a multiple of Step.
	Step = 10 * time.Second
	// points is the number of data points kept per statistic, which covers one hour.
	points = 360
	// clockJump is how many 10-second steps the clock may go backwards before the recorded
	// statistics are discarded. After a smaller jump, nothing is recorded until the clock has
	// caught up.
	clockJump = 6
)

// stepOf returns the number of the 10-second interval that contains t, counted from the Unix epoch.
func stepOf(t time.Time) int64 { return t.UnixMilli() / Step.Milliseconds() }

// ring is a circular buffer of the last hour's values of each statistic.
type ring struct {
	statistics []statistic
	rows       [][points]float32 // values indexed by statistic and 10-second step; NaN means unknown
	first      int64             // number of the oldest 10-second step ever recorded
	last       int64             // number of the newest recorded step; the buffer is empty if first > last
	before     Reading           // counter values at the newest recorded step, from which the next rates are computed
}

func newRing(statistics []statistic) *ring {
	r := &ring{statistics: statistics, rows: make([][points]float32, len(statistics))}
	r.clear(0)
	return r
}

// clear removes all recorded values from the buffer.
func (r *ring) clear(last int64) {
	r.first, r.last = last+1, last
	for f := range r.rows {
		for k := range r.rows[f] {
			r.rows[f][k] = float32(math.NaN())
		}
	}
}

// begin starts recording statistics at the end of the given 10-second step. The values since the
// last recorded step are marked as unknown.
func (r *ring) begin(step int64, now Reading) {
	if r.first > r.last || step < r.last || step-r.last >= points {
		r.clear(step)
	}
	r.skip(step)
	r.last, r.before = step, now
}

// skip marks all statistics as unknown from the last recorded step, exclusive, up to the given
// step.
func (r *ring) skip(step int64) {
	for s := max(r.last+1, step-points+1); s <= step; s++ {
		for f := range r.rows {
			r.rows[f][s%points] = float32(math.NaN())
		}
	}
}

// record stores the value of each statistic at the end of a 10-second step. If steps were skipped
// because the process was delayed, they get the same rates, and their gauges stay unknown.
func (r *ring) record(step int64, now Reading) {
	if step <= r.last {
		if step < r.last-clockJump {
			r.clear(step)
			r.before = now
		}
		return
	}
	r.skip(step)
	from := max(r.last+1, step-points+1)
	// Compute rates from the elapsed time instead of the number of steps, because the cluster's
	// time can jump. Use at least one step, because readings that are closer together, as after a
	// start, would cause spikes.
	seconds := max(now.at.Sub(r.before.at), Step).Seconds()
	for f, stat := range r.statistics {
		v, since := stat.value(now), step
		if stat.rate {
			v, since = (v-stat.value(r.before))/seconds, from
		}
		if stat.shared {
			v /= max(now.Copies, 1)
		}
		for s := since; s <= step; s++ {
			r.rows[f][s%points] = float32(v)
		}
	}
	r.last, r.before = step, now
}

// Points holds equally long lists of recorded values, keyed by statistic name. Each value is a
// 4-byte little-endian float32. This format is used both between members and on disk.
type Points struct {
	// End is the number of the last value's 10-second step, counted from the Unix epoch.
	End   int64             `json:"end"`
	Lists map[string][]byte `json:"lists"`

	copied bool // whether the values come from a backup copy on another member, because the member that recorded them is down
}

// after returns the values recorded after the given 10-second step. If all is true, it
// includes the statistics that only per-node graphs need. Histogram buckets without any writes are
// omitted.
func (r *ring) after(step int64, all bool) Points {
	p := Points{End: r.last, Lists: map[string][]byte{}}
	from := max(step+1, r.first, r.last-points+1)
	if from > r.last {
		return p
	}
	for f, stat := range r.statistics {
		if stat.local && !all {
			continue
		}
		list, some := make([]byte, 0, 4*(r.last-from+1)), false
		for s := from; s <= r.last; s++ {
			v := r.rows[f][s%points]
			some = some || v > 0
			list = binary.LittleEndian.AppendUint32(list, math.Float32bits(v))
		}
		if some || !stat.bucket {
			p.Lists[stat.name] = list
		}
	}
	return p
}

var errPoints = errors.New("the saved statistics have time series of different lengths")

// length returns the number of recorded values per statistic.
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

// at decodes the k-th float32 value of an encoded list.
func at(list []byte, k int) float64 {
	return float64(math.Float32frombits(binary.LittleEndian.Uint32(list[4*k:])))
}

// extend appends recorded values that were loaded from disk or received from another member.
// Statistics that are absent from p stay unknown.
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
	for f, stat := range r.statistics {
		list := p.Lists[stat.name]
		for k := range n {
			v := math.NaN()
			if list != nil {
				v = at(list, k)
			} else if stat.bucket {
				v = 0
			}
			r.rows[f][(from+int64(k))%points] = float32(v)
		}
	}
	return nil
}
