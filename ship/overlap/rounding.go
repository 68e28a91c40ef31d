package overlap

import "math"

// maxRounding is the relative change up to which a value counts as rounded: one unit of its twelfth digit.
const maxRounding = 1e-11

func (s sample) float() float64 { return math.Float64frombits(s.value) }

// mayBeRounded reports whether two values may differ only because VictoriaMetrics has rounded them. It keeps whole
// numbers exactly.
func mayBeRounded(a, b float64) bool {
	isWhole := func(v float64) bool { return v == math.Trunc(v) && math.Abs(v) < 1<<53 }
	return math.Abs(a-b) <= maxRounding*min(math.Abs(a), math.Abs(b)) && (!isWhole(a) || !isWhole(b))
}

// correct removes the decreases that rounding causes among imported samples, and between them and the tenant's. A
// value rises to the previous one, and falls to the tenant's next one, however far ahead: all of an idle counter's
// samples must move.
//
// tenant has no stale markers. previous is the last sample before the imported ones, or has the time noTime. The
// results are the number of changed values, and the last sample.
func correct(imported, tenant samples, previous sample) (changed uint64, last sample) {
	next := 0
	for i, s := range imported {
		if s.isStale() {
			continue
		}
		for ; next < len(tenant) && tenant[next].t < s.t; next++ {
			if tenant[next].t > previous.t || previous.t >= s.t {
				previous = tenant[next]
			}
		}
		to := &imported[i]
		if previous.t != noTime && previous.t < s.t && s.float() < previous.float() && mayBeRounded(s.float(), previous.float()) {
			to.value = previous.value
		}
		if next < len(tenant) && to.float() > tenant[next].float() && mayBeRounded(s.float(), tenant[next].float()) {
			to.value = tenant[next].value
		}
		if to.value != s.value {
			changed++
		}
		previous = *to
	}
	return changed, previous
}
