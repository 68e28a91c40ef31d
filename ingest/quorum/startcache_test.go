package quorum

import (
	"testing"

	"github.com/muster-metrics/muster/ingest/view"
)

func TestStartCacheKnowsTheLastStartOfEachSeries(t *testing.T) {
	var s StartCache
	const series = 20_000
	tenant := TenantSalt("a", view.Tenant{Incarnation: 7})
	for i := range uint64(series) {
		if s.Known(StartOf(tenant, i, 5)) {
			t.Fatalf("series %d is known before it came", i)
		}
		s.learn(StartOf(tenant, i, 5))
	}
	known, wrong := 0, 0
	for i := range uint64(series) {
		if s.Known(StartOf(tenant, i, 5)) {
			known++
		}
		for _, other := range []uint64{StartOf(tenant, i, 6), StartOf(TenantSalt("b", view.Tenant{Incarnation: 7}), i, 5), StartOf(TenantSalt("a", view.Tenant{Incarnation: 8}), i, 5)} {
			if s.Known(other) {
				wrong++
			}
		}
	}
	if known < series*95/100 || wrong > 0 {
		t.Errorf("%d of %d are known, and %d that never came", known, series, wrong)
	}
	for i := range uint64(series) { // the scrape targets restart, so the same series get a new start timestamp
		s.learn(StartOf(tenant, i, 6))
	}
	if s.Known(StartOf(tenant, 1, 5)) || !s.Known(StartOf(tenant, 1, 6)) {
		t.Error("a series keeps its former start timestamp")
	}
}
