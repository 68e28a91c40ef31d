package health

import (
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// SeriesInSlot estimates how many series a slot with these replicas brings to another store.
func SeriesInSlot(holders ring.Set, price map[ring.Store]float64) float64 {
	series := 0.0
	for i := range holders.Len() {
		series = max(series, price[holders.At(i)])
	}
	return series
}

// SeriesPerSlot estimates the number of series in one slot of each store, from what the
// members report. Series of slots that have moved away stay in the store's head for a
// while. So the slots count that the store had when the current move began.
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
	price := map[ring.Store]float64{}
	for _, h := range healths {
		m := s.Member(h.GetReport().GetNode())
		st := state.StoreOf(m.GetStore())
		if m != nil && held[st] > 0 && h.GetLastContactMs() >= 0 {
			price[st] = float64(h.GetReport().GetSeries()) / float64(held[st])
		}
	}
	return price
}

// EstimateArrivals estimates how many new series each store receives if the slots of the ring
// move to the target.
func EstimateArrivals(s *state.State, r *state.Ring, target []ring.Set, healths []*clusterpb.Health) map[ring.Store]float64 {
	_, series := arrivals(r, target, SeriesPerSlot(s, healths))
	return series
}

// arrivals counts the slots that each store receives on the way to the target, and their series.
func arrivals(r *state.Ring, target []ring.Set, price map[ring.Store]float64) (slots map[ring.Store]int, series map[ring.Store]float64) {
	slots, series = map[ring.Store]int{}, map[ring.Store]float64{}
	for i := range r.Table.Slots() {
		old := r.Table.At(i).Replicas
		for k := range target[i].Len() {
			if to := target[i].At(k); !old.Has(to) {
				slots[to]++
				series[to] += SeriesInSlot(old, price)
			}
		}
	}
	return slots, series
}
