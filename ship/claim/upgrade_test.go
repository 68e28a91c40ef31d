package claim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
)

func TestAFirstClaimWaitsOnlyForACatalogueWithoutAnInstance(t *testing.T) {
	for name, hasListed := range map[string]bool{"an empty bucket": false, "its own catalogue": true} {
		b := newEmptyBed(t)
		if hasListed {
			b.writeCatalogue(b.renewer.Instance())
		}
		require.NoError(t, b.poll(b.renewer), name)
		require.Empty(t, b.renewer.Status().GetRefusal(), name)
	}
	for name, then := range map[string]func(*testing.T, *bed){
		"the original runs": func(t *testing.T, b *bed) {
			b.writeCatalogue(0)
			require.ErrorContains(t, b.poll(b.renewer), "has been using it")
			b.now = b.now.Add(100 * silence)
			require.ErrorContains(t, b.poll(b.newKeeper("n1")), "has been using it")
			require.Len(t, b.bucket.Objects(), 1, "no record is written")
		},
		"the wait ends": func(t *testing.T, b *bed) {
			b.now = b.now.Add(silence - time.Minute)
			restarted := b.newKeeper("n1")
			require.ErrorContains(t, b.poll(restarted), "may still run")
			b.now = b.now.Add(time.Minute)
			require.NoError(t, b.poll(restarted))
			require.ErrorContains(t, restarted.Refusal(Destroy), "has taken over")
			b.writeCatalogue(restarted.Instance())
			b.now = b.now.Add(time.Duration(b.State().DeletionDelay()) * time.Millisecond)
			require.NoError(t, b.poll(restarted))
			require.NoError(t, restarted.Refusal(Destroy))
		},
		"an operator takes over": func(t *testing.T, b *bed) {
			_, err := b.renewer.TakeOver(t.Context(), &clusterpb.Command{}, false)
			require.NoError(t, err)
			require.NoError(t, b.poll(b.renewer))
			require.NoError(t, b.newKeeper("n2").Check(t.Context(), Destroy))
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := newEmptyBed(t)
			b.writeCatalogue(0)
			require.ErrorContains(t, b.poll(b.newKeeper("n2")), "may still run")
			require.ErrorContains(t, b.poll(b.renewer), "may still run")
			then(t, b)
		})
	}
}

// Releases 0.7.0 to 0.9.0 made a provisional claim on a bucket whose catalogue had no instance.
func TestAStoredProvisionalClaimBecomesAnOrdinaryClaim(t *testing.T) {
	for name, isReplaced := range map[string]bool{"the catalogue is replaced": true, "the catalogue is not yet replaced": false} {
		t.Run(name, func(t *testing.T) {
			b := newEmptyBed(t)
			instance := b.renewer.Instance()
			b.writeCatalogue(0)
			stored := &clusterpb.BucketClaim{
				Instance: instance, Counter: 1, Nonce: "one", Incarnation: b.State().Cluster().GetIncarnation(),
				Replaces: "a catalogue of " + state.TimeText(b.now.UnixMilli()),
			}
			command := &clusterpb.Command{Change: &clusterpb.Command_ClaimBucket{ClaimBucket: &clusterpb.ClaimBucket{Next: stored}}}
			require.NoError(t, b.renewer.propose(t.Context(), command))
			object := Prefix + b.id() + "/000000000001.json"
			text := fmt.Sprintf(`{"instance":%d,"counter":1,"nonce":"one","node":"n1","renewed_ms":%d,"provisional":true}`, instance, b.now.UnixMilli())
			require.NoError(t, b.bucket.Upload(t.Context(), object, strings.NewReader(text)))
			if !isReplaced {
				require.NoError(t, b.poll(b.renewer))
				require.NoError(t, b.renewer.Refusal(Destroy))
			}
			b.writeCatalogue(instance)

			for _, k := range []*Keeper{b.newKeeper("n2"), b.renewer} {
				require.NoError(t, b.poll(k))
				require.NoError(t, k.Refusal(Destroy))
			}
			held := b.State().Cluster().GetBucketClaim()
			require.Equal(t, instance, held.GetInstance())
			require.Empty(t, held.GetReplaces())
			renewed, err := bucket.Read(t.Context(), b.bucket, object)
			require.NoError(t, err)
			require.Contains(t, string(renewed), held.GetNonce())
			require.NotContains(t, string(renewed), "provisional")
		})
	}
}

func TestAStoredProvisionalClaimStillYieldsToTheOriginalThatItHasSeen(t *testing.T) {
	const now = 1e10
	held := &clusterpb.BucketClaim{
		Instance: 1, Counter: 2, Replaces: "a catalogue of " + state.TimeText(now-2e6),
		Other: &clusterpb.OtherInstance{Renewal: "a catalogue of " + state.TimeText(now), SeenMs: now, Alive: true},
	}
	f := facts{now: now + 100*silence.Milliseconds(), record: &record{Instance: 1, Counter: 1}, listing: &catalogue.Header{ListedMs: now}}
	require.True(t, f.decide(held).GetOther().GetAlive())
}

func TestACloneDoesNotForgetTheOriginalWithoutItsCatalogue(t *testing.T) {
	const now = 1e10
	f := facts{now: now, listing: &catalogue.Header{ListedMs: now - 5000}}
	seen := f.decide(nil)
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
