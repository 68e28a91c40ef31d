package usage

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	hourMinutes = 60              // minutes of a history
	places      = hourMinutes + 1 // remembered: the minute that has begun, too
)

// History is the last hour of a tenant by minute, the oldest first; nil where nothing is known. A
// node knows its part since it was started.
type History struct {
	StepSeconds      int        `json:"step_seconds"`
	EndMS            int64      `json:"end_ms"`
	SamplesPerSecond []*float64 `json:"samples_per_second"`
	Series           []*float64 `json:"series"`
	Refused          []*float64 `json:"refused"`
}

// hour is what one node knows of a tenant's last hour. Lists have a value for each minute, and
// end with the minute before End.
type hour struct {
	End                   int64 // minutes since 1970
	Acknowledged, Refused []uint64
	// Series are those that this node counted. Shares says for which part of the slots it did:
	// 0 if it was not running.
	Series []uint32
	Shares []float32
}

// stragglers is how many minutes a node's clock may be behind, and the history waits for it: the
// last minute would lack its part.
const stragglers = 2

// endOf returns the end of the last minute that all nodes know whose clocks are about right.
func endOf(hours []hour) int64 {
	var ends []int64
	for _, h := range hours {
		if h.End > 0 {
			ends = append(ends, h.End)
		}
	}
	if len(ends) == 0 {
		return 0
	}
	slices.Sort(ends)
	first, _ := slices.BinarySearch(ends, ends[len(ends)/2]-stragglers)
	return ends[first]
}

// historyOf adds up what the nodes know. partial says that some members have not answered.
func historyOf(hours []hour, partial bool) History {
	end := endOf(hours)
	out := History{StepSeconds: 60, EndMS: end * time.Minute.Milliseconds()}
	for minute := end - hourMinutes; minute < end; minute++ {
		var acknowledged, refused, series, shares sum
		for _, h := range hours {
			addAt(&acknowledged, h.Acknowledged, h.End, minute)
			addAt(&refused, h.Refused, h.End, minute)
			addAt(&series, h.Series, h.End, minute)
			addAt(&shares, h.Shares, h.End, minute)
		}
		// If a node was not running or has forgotten its part, the others' is extrapolated.
		if math.Abs(shares.value-1) < 0.001 {
			shares.value = 1
		}
		// Writes are not spread evenly, so the writes of a node that ran then and is down now are unknown.
		if partial && shares.value < 1 {
			acknowledged.known, refused.known = false, false
		}
		out.SamplesPerSecond = append(out.SamplesPerSecond, acknowledged.per(60))
		out.Refused = append(out.Refused, refused.per(1))
		if shares.value == 0 {
			series.known = false
		}
		out.Series = append(out.Series, series.per(shares.value))
	}
	return out
}

// sum is a sum of the values that are known.
type sum struct {
	value float64
	known bool
}

// addAt adds the value of a minute from a list that ends before the minute end.
func addAt[N uint32 | uint64 | float32](s *sum, list []N, end, minute int64) {
	if i := minute - end + int64(len(list)); i >= 0 && i < int64(len(list)) {
		s.value += float64(list[i])
		s.known = true
	}
}

func (s sum) per(n float64) *float64 {
	if !s.known {
		return nil
	}
	v := rounded(s.value / n)
	return &v
}

// seriesHistory remembers how many series this node counted in each minute of the last hour. A
// tenant with series here takes 240 bytes.
type seriesHistory struct {
	mu sync.Mutex
	// minutes has the minute of each place: it is at minute % places.
	minutes [places]int64
	tenants map[string]*[places]uint32
	// shares says for each ring for which part of its slots this node counted.
	shares map[uint64]*[places]float32
}

// record notes the series of a minute.
func (h *seriesHistory) record(minute int64, rows []use, shares map[uint64]float64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.tenants == nil {
		h.tenants, h.shares = map[string]*[places]uint32{}, map[uint64]*[places]float32{}
	}
	at := minute % places
	h.minutes[at] = minute
	for id, of := range h.shares {
		if of[at] = 0; *of == [places]float32{} {
			delete(h.shares, id)
		}
	}
	for id, share := range shares {
		entry(h.shares, id)[at] = float32(share)
	}
	for _, of := range h.tenants {
		of[at] = 0
	}
	for _, u := range rows {
		if u.Series > 0 {
			entry(h.tenants, u.Tenant)[at] = uint32(min(u.Series, math.MaxUint32))
		}
	}
	for id, of := range h.tenants {
		if *of == [places]uint32{} {
			delete(h.tenants, id)
		}
	}
}

func entry[K comparable, V any](in map[K]*V, key K) *V {
	if in[key] == nil {
		in[key] = new(V)
	}
	return in[key]
}

// of returns the hour of a tenant that ends with the minute before end.
func (h *seriesHistory) of(t *clusterpb.Tenant, end int64) (series []uint32, shares []float32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	counted, share := h.tenants[t.GetId()], h.shares[t.GetRoute().GetRing()]
	series, shares = make([]uint32, hourMinutes), make([]float32, hourMinutes)
	for i := range series {
		minute := end - hourMinutes + int64(i)
		at := minute % places
		if minute < 0 || h.minutes[at] != minute || share == nil {
			continue
		}
		if shares[i] = share[at]; counted != nil {
			series[i] = counted[at]
		}
	}
	return series, shares
}

func (r *Reporter) hourOf(t *clusterpb.Tenant) hour {
	end, acknowledged, refused := r.cfg.Writes.WrittenByMinute(t.GetId())
	h := hour{End: end.Unix() / 60, Acknowledged: acknowledged, Refused: refused}
	h.Series, h.Shares = r.history.of(t, h.End)
	return h
}

// Run records the number of series in the middle of each minute until ctx ends.
func (r *Reporter) Run(ctx context.Context) error {
	for {
		now := r.cfg.Now()
		next := now.Truncate(time.Minute).Add(time.Minute + 30*time.Second)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(next.Sub(now)):
			_ = r.record(ctx) // it fails only if ctx ends or the store closes
		}
	}
}

func (r *Reporter) record(ctx context.Context) error {
	live, _ := r.cfg.Members.Live()
	m := r.moment(live)
	rows, err := r.rows(ctx, m)
	if err != nil {
		return err
	}
	st := r.cfg.State()
	p, shares := newParts(st, r.cfg.Self, m), map[uint64]float64{}
	for _, ring := range st.Rings() {
		shares[ring.Spec.GetId()] = p.share(ring.Spec.GetId())
	}
	r.history.record(r.cfg.Now().Unix()/60, rows, shares)
	return nil
}
