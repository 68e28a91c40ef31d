//go:build integration

package state

import (
	"fmt"
	"path"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// TestManyPatternsDoNotHoldUpTheCluster checks that changing a ring with thousands of patterns is
// fast, because applying it blocks all other changes on every node. The baseline is the time to
// match a few tenants one by one, so the machine's speed does not matter.
func TestManyPatternsDoNotHoldUpTheCluster(t *testing.T) {
	const tenants, patterns, sample = 3000, 3000, 30
	s := newCluster(t, 1, 1).state
	set := copyOf(s.Settings())
	set.MaxTenants = tenants
	do := func(change proto.Message) time.Duration {
		t.Helper()
		cmd := withTime(command(change), testTime)
		s.PlanPlacement(cmd)
		began := time.Now()
		next, res := s.Apply(s.Revision()+1, cmd)
		s = next
		if res.Refusal != nil {
			t.Fatal(res.Refusal)
		}
		return time.Since(began)
	}
	do(&clusterpb.PutSettings{Settings: set})
	for i := range tenants {
		do(&clusterpb.PutTenant{Id: fmt.Sprintf("customer-%05d.production", i)})
	}
	for _, form := range []string{"*-%05d.staging", "customer-*%05d-*", "?ustomer*-%05d*g", "[a-d]*%05d.staging", "customer-%05d.?"} {
		var many []string
		for i := range patterns {
			many = append(many, fmt.Sprintf(form, i))
		}
		one := time.Now()
		for i := range sample {
			for _, p := range many {
				_, _ = path.Match(p, fmt.Sprintf("customer-%05d.production", i))
			}
		}
		limit := time.Since(one) * tenants / sample / 5
		for _, change := range []proto.Message{
			&clusterpb.PutRing{Name: "r", Tenants: many, ReplicationFactor: 1, Slots: 8},
			&clusterpb.DeleteRing{Name: "r"},
		} {
			if took := do(change); took > limit {
				t.Errorf("%s: %T with %d patterns takes %v, a fifth of matching one by one is %v", form, change, patterns, took, limit)
			}
		}
	}
}
