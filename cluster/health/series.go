package health

import (
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// SeriesInSlot estimates how many series a store receives with a slot that has the given replicas.
func SeriesInSlot(holders ring.Set, seriesPerSlot map[ring.Store]float64) float64 {
	series := 0.0
	for i := range holders.Len() {
		series = max(series, seriesPerSlot[holders.At(i)])
	}
	return series
}

// SeriesPerSlot estimates the average number of series per slot for each store, from the members'
// reports. Series of slots that have moved away stay in the store's head for a while, so the
// estimate divides by the number of slots that the store had when the current move started, if that
// is higher.
func SeriesPerSlot(s *state.State, healths []*clusterpb.Health) map[ring.Store]float64 {
	held := map[ring.Store]int{}
	for _, r := range s.Rings() {
		now, then := r.Table.Held(), map[ring.Store]int{}
		if m := r.Spec.GetMove(); m != nil {
			then = r.Table.HeldAt(m.GetSince())
		}
		for _, m := range s.Members() {
			st := state.StoreOf(m.GetStore())
			held[st] += max(now[st], then[st])
		}
	}
	seriesPerSlot := map[ring.Store]float64{}
	for _, h := range healths {
		m := s.Member(h.GetReport().GetNode())
		st := state.StoreOf(m.GetStore())
		if m != nil && held[st] > 0 && h.GetLastContactMs() >= 0 {
			seriesPerSlot[st] = float64(h.GetReport().GetSeries()) / float64(held[st])
		}
	}
	return seriesPerSlot
}

// EstimateArrivals estimates how many new series each store receives if the ring's slots move to
// the given planned replicas.
func EstimateArrivals(s *state.State, r *state.Ring, target []ring.Set, healths []*clusterpb.Health) map[ring.Store]float64 {
	_, series := arrivals(r, target, SeriesPerSlot(s, healths))
	return series
}

// arrivals returns how many slots and series each store receives if the ring's slots move to the
// given planned replicas.
func arrivals(r *state.Ring, target []ring.Set, seriesPerSlot map[ring.Store]float64) (slots map[ring.Store]int, series map[ring.Store]float64) {
	slots, series = map[ring.Store]int{}, map[ring.Store]float64{}
	for i := range r.Table.Slots() {
		old := r.Table.At(i).Replicas
		for k := range target[i].Len() {
			if to := target[i].At(k); !old.Has(to) {
				slots[to]++
				series[to] += SeriesInSlot(old, seriesPerSlot)
			}
		}
	}
	return slots, series
}
