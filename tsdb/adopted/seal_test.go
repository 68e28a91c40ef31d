package adopted

import (
	"testing"

	"github.com/muster-metrics/muster/tsdb"
)

// If a store is missing its older blocks, its block list (Seal) reports the time before which
// samples are missing.
func TestASpareCopySaysWhatItLacks(t *testing.T) {
	seal := &Seal{Tenants: []SealedTenant{
		{Tenant: "a", Gaps: []tsdb.Gap{{Mint: 0, Maxt: 5_000}, {Mint: 7_000, Maxt: 8_000}}},
		{Tenant: "b", Gaps: []tsdb.Gap{{Mint: 0, Maxt: 6_000}}},
		{Tenant: "c", Gaps: []tsdb.Gap{{Mint: 1_000, Maxt: 9_000}}},
	}}
	if ms := seal.LacksBefore(); ms != 6_000 {
		t.Errorf("it lacks what is before %d, want 6000", ms)
	}
	left, changed := seal.without(func(_ tsdb.Key, b SealedBlock) bool { return b.Maxt <= 8_000+gapReachMs })
	if !changed || len(left.Tenants) != 1 || left.LacksBefore() != 0 {
		t.Errorf("after the gaps have expired: %v", left)
	}
}
