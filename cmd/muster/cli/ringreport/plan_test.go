package ringreport

import (
	"testing"

	"github.com/muster-metrics/muster/api/admin"
)

func TestPlanBarLength(t *testing.T) {
	for now := range 20 {
		for gains := range 20 {
			for loses := range now + 1 {
				n := admin.PlanNode{Now: now, Gains: gains, Loses: loses, Then: now + gains - loses}
				if got := len([]rune(planBar(n, 39))); got != ((now+gains)*maxPlanBar+19)/39 {
					t.Fatalf("%+v: a bar of %d", n, got)
				}
			}
		}
	}
}
