package claim

import (
	"cmp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
)

func TestOnlyAnotherInstanceMakesTheClusterWait(t *testing.T) {
	held := &clusterpb.BucketClaim{Instance: 100, Counter: 5, Nonce: "five", Incarnation: 1, Directory: 7}
	own := &record{Instance: 100, Counter: 5, Nonce: "five"}
	recovered := &clusterpb.Cluster{CreatedMs: 100, Incarnation: 2, LostHistory: []*clusterpb.LostHistory{{Before: 50, TimeMs: 500}}}
	oldRelease := &catalogue.Header{Revision: 10, ListedMs: 400}
	for name, c := range map[string]struct {
		held         *clusterpb.BucketClaim
		facts        facts
		waits, isNew bool
	}{
		"a new cluster":                              {},
		"a restart":                                  {held: held, facts: facts{record: own, directory: 7}},
		"a grown cluster":                            {held: held, facts: facts{record: own}},
		"a crash before the write":                   {held: held, facts: facts{record: &record{Instance: 100, Counter: 4, Nonce: "four"}}},
		"a deleted record":                           {held: held, facts: facts{listing: &catalogue.Header{Instance: 100}}},
		"a new cluster that has listed":              {facts: facts{listing: &catalogue.Header{Instance: 100, Revision: 10}}},
		"a catalogue of 0.6.0 after the first claim": {held: held, facts: facts{record: own, listing: oldRelease}},
		"a recovery with a new bucket":               {held: held, facts: facts{cluster: recovered}, isNew: true},
		"a recovery":                                 {held: held, facts: facts{cluster: recovered, record: own}, waits: true, isNew: true},
		"a copied directory":                         {held: held, facts: facts{record: own, directory: 8}, waits: true, isNew: true},
		"an older image":                             {held: held, facts: facts{record: &record{Instance: 100, Counter: 6, Nonce: "six"}}, waits: true, isNew: true},
		"a clone that renewed last":                  {held: held, facts: facts{record: &record{Instance: 100, Counter: 5, Nonce: "other"}}, waits: true, isNew: true},
		"a returning original":                       {held: held, facts: facts{record: &record{Instance: 500, Counter: 6}}, waits: true},
		"a corrupt record":                           {held: held, facts: facts{record: &record{}}, waits: true},
		"a backup of 0.6.0":                          {facts: facts{cluster: recovered, listing: oldRelease}, waits: true, isNew: true},
		"a directory of 0.6.0":                       {facts: facts{listing: oldRelease}, waits: true},
		"0.6.0 after a trial of 0.9.0":               {facts: facts{listing: oldRelease, record: own}, waits: true, isNew: true},
	} {
		f := c.facts
		f.now = 1000
		f.revision = 60
		f.cluster = cmp.Or(f.cluster, &clusterpb.Cluster{CreatedMs: 100, Incarnation: 1})
		next := f.decide(c.held)
		require.Equal(t, c.waits, next.GetOther() != nil, name)
		require.Equal(t, c.isNew, next.GetInstance() > 100, name)

		f.now += silence.Milliseconds()
		require.Nil(t, f.decide(f.decide(next)).GetOther(), "%s: a silent instance", name)
		if c.waits {
			f.listing = &catalogue.Header{ListedMs: f.now}
			if f.record != nil {
				f.record = &record{Instance: 1, Counter: 9}
			}
			next = f.decide(next)
			f.now += 100 * silence.Milliseconds()
			require.True(t, f.decide(next).GetOther().GetAlive(), "%s: an instance that has renewed", name)
		}
	}
}
