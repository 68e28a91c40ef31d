package claim

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
)

func TestOnlyAnUpgradeFromAReleaseWithoutClaimsDelaysDestruction(t *testing.T) {
	const now = 1e10
	old := &catalogue.Header{ListedMs: now - 5000}
	replaced := func(atMs int64) *catalogue.Header {
		return &catalogue.Header{Instance: 1, Upgrade: old.UpgradeAt(atMs)}
	}
	for name, c := range map[string]struct {
		held  *clusterpb.BucketClaim
		facts facts
		waits bool
	}{
		"a new cluster":                 {facts: facts{listing: &catalogue.Header{Instance: 1, ListedMs: now}}},
		"a new bucket":                  {facts: facts{cached: old}},
		"an upgrade from 0.7.0":         {held: &clusterpb.BucketClaim{Instance: 1}, facts: facts{listing: old}},
		"a full bucket, later":          {facts: facts{listing: old, cached: replaced(now - silence.Milliseconds())}},
		"a clock was ahead":             {facts: facts{listing: replaced(now + 1e8)}},
		"an upgrade":                    {facts: facts{listing: old}, waits: true},
		"a restart before the claim":    {facts: facts{listing: replaced(now - 1000)}, waits: true},
		"an upgrade after its trial":    {facts: facts{listing: old, record: &record{Instance: 1, Counter: 1, Nonce: "x", Provisional: true}}, waits: true},
		"0.6.0's last write has failed": {facts: facts{listing: old, cached: &catalogue.Header{ListedMs: now}}, waits: true},
	} {
		f := c.facts
		f.now = now
		next := f.decide(c.held)
		require.Nil(t, next.GetOther(), name)
		require.Equal(t, c.waits, f.upgradeWaitEnd(next) != 0, name)
		if !c.waits {
			continue
		}
		next.Counter = 2
		require.Nil(t, f.decide(next).GetOther(), name)
		f.cached = nil
		f.listing = replaced(now)
		f.now += provisionalPeriod.Milliseconds()
		require.False(t, watchesListing(f.decide(next)), name)
		f.listing.Upgrade.ListedMs = now + 5000
		require.NotNil(t, f.decide(f.decide(next)).GetOther(), "%s: a catalogue of 0.6.0 that is already replaced", name)
	}
}

func TestACloneDoesNotForgetTheOriginalWithoutItsCatalogue(t *testing.T) {
	const now = 1e10
	f := facts{now: now, listing: &catalogue.Header{ListedMs: now - 5000}}
	held := f.decide(nil)
	held.Counter = 2
	f.record = &record{Instance: held.GetInstance(), Counter: 1}
	f.listing = &catalogue.Header{ListedMs: now}
	seen := f.decide(held)
	require.NotNil(t, seen.GetOther())

	f.listing = nil
	waiting := f.decide(seen)
	require.Equal(t, seen.GetOther().String(), waiting.GetOther().String())

	f.listing = &catalogue.Header{ListedMs: now + 5000}
	contested := f.decide(waiting)
	require.True(t, contested.GetOther().GetAlive())

	f.listing = nil
	f.now += silence.Milliseconds()
	require.True(t, f.decide(contested).GetOther().GetAlive())
	resumed := f.decide(waiting)
	require.Nil(t, resumed.GetOther(), "the wait for a silent original ends")
	require.Equal(t, f.now, resumed.GetResumedMs())
}
