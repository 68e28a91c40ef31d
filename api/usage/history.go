package usage

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	hourMinutes = 60              // length of a tenant's usage history in minutes
	historySize = hourMinutes + 1 // number of per-minute usage values stored, including the current minute
)

// History holds a tenant's usage for each minute of the last hour, oldest first. Unknown values are
// nil. Each node has data only since it was started.
type History struct {
	StepSeconds      int        `json:"step_seconds"`
	EndMS            int64      `json:"end_ms"`
	SamplesPerSecond []*float64 `json:"samples_per_second"`
	Series           []*float64 `json:"series"`
	Refused          []*float64 `json:"refused"`
}

// hour holds one node's per-minute usage statistics for a tenant's last hour. Each list
// has one value per minute, and ends with the minute before End.
type hour struct {
	End                   int64 // exclusive end of the hour, in minutes since the Unix epoch
	Acknowledged, Refused []uint64
	// Series holds, per minute, the number of series in the slots that this node was responsible
	// for counting. Shares holds the fraction of all slots that it was responsible for, which is 0
	// if it was not running.
	Series []uint32
	Shares []float32
}

// maxLagMinutes is the largest clock lag of a node, in minutes, that the cluster-wide usage history
// allows for. The history ends early by that node's lag, because the totals of the last minutes would
// otherwise be missing the node's values.
const maxLagMinutes = 2

// endOf returns the time, in Unix minutes, at which the usage history summed over all nodes ends. That
// is the earliest end of any node's history, ignoring nodes whose clocks lag too far behind the
// median.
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
	first, _ := slices.BinarySearch(ends, ends[len(ends)/2]-maxLagMinutes)
	return ends[first]
}

// historyOf sums the nodes' per-minute usage of a tenant. The partial argument is true if some
// members did not respond.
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
		// If a node was not running or has lost its history, the series count is extrapolated from
		// the fraction of slots that the other nodes counted.
		if math.Abs(shares.value-1) < 0.001 {
			shares.value = 1
		}
		// Writes are not spread evenly over the nodes, so sample counts are unknown for a minute
		// that was partly recorded by a node that is now down.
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

// sum is a sum that also records whether any value was added.
type sum struct {
	value float64
	known bool
}

// addAt adds a list's value for the given minute to a sum. The list has one value per minute, and
// the end argument is the minute after its last value.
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

// seriesHistory records how many series this node counted in each minute of the last hour. It uses
// about 240 bytes per tenant that has series on this node.
type seriesHistory struct {
	mu sync.Mutex
	// minutes records which Unix minute each entry of the circular buffers holds. A
	// minute is stored at index minute % historySize.
	minutes [historySize]int64
	tenants map[string]*[historySize]uint32
	// shares holds, per range of slots and minute, the fraction of the slots whose series
	// this node was responsible for counting.
	shares map[slotRange]*[historySize]float32
}

// record stores each tenant's series count for one minute of the usage history.
func (h *seriesHistory) record(minute int64, rows []tenantUsage, shares map[slotRange]float64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.tenants == nil {
		h.tenants, h.shares = map[string]*[historySize]uint32{}, map[slotRange]*[historySize]float32{}
	}
	at := minute % historySize
	h.minutes[at] = minute
	for id, of := range h.shares {
		of[at] = 0
		if *of == [historySize]float32{} {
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
		if *of == [historySize]uint32{} {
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

// of returns, for each minute of the hour before end, a tenant's series count on this
// node and the fraction of slots that the count covers.
func (h *seriesHistory) of(st *state.State, t *clusterpb.Tenant, end int64) (series []uint32, shares []float32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	counted := h.tenants[t.GetId()]
	series, shares = make([]uint32, hourMinutes), make([]float32, hourMinutes)
	for i := range series {
		minute := end - hourMinutes + int64(i)
		at, route := minute%historySize, t.GetRoute()
		for _, past := range slices.Backward(t.GetPastRoutes()) {
			if past.GetEndMs() > minute*60_000+30_000 { // series are counted in the middle of a minute
				route = past
			}
		}
		share := h.shares[rangeOf(st, t, route)]
		if minute < 0 || h.minutes[at] != minute || share == nil {
			continue
		}
		shares[i] = share[at]
		if counted != nil {
			series[i] = counted[at]
		}
	}
	return series, shares
}

func (r *Reporter) hourOf(t *clusterpb.Tenant) hour {
	end, acknowledged, refused := r.cfg.Writes.WrittenByMinute(t.GetId())
	h := hour{End: end.Unix() / 60, Acknowledged: acknowledged, Refused: refused}
	h.Series, h.Shares = r.history.of(r.cfg.State(), t, h.End)
	return h
}

// Run records the number of series in the middle of each minute until ctx is canceled.
func (r *Reporter) Run(ctx context.Context) error {
	for {
		now := r.cfg.Now()
		next := now.Truncate(time.Minute).Add(time.Minute + 30*time.Second)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(next.Sub(now)):
			_ = r.record(ctx) // record fails only if ctx is canceled or the store is closed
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
	r.history.record(r.cfg.Now().Unix()/60, rows, newParts(r.cfg.State(), r.cfg.Self, m).shares())
	return nil
}
