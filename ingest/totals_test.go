package ingest

import (
	"testing"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/limits"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestTotalsFollowTheAnswers(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		n, clock := bounded(t, limits.Values{SamplesPerSecond: 100, BurstSamples: 100})
		at := clock.Now().UnixMilli()
		outcome := peerpb.Outcome_SERIES_LIMIT
		n.storage.set(func(s *promStorage) {
			s.judge = func(ls labels.Labels) peerpb.Outcome {
				if ls.Get("instance") == "host-0002" {
					return outcome
				}
				return peerpb.Outcome_STORED
			}
		})
		total := func(acknowledged, refused, deferred, writes uint64) {
			t.Helper()
			got, requests := n.ing.Account.Totals(), uint64(0)
			for _, count := range got.Writes {
				requests += count
			}
			if got.Acknowledged != acknowledged || got.Refused != refused || got.Deferred != deferred || requests != writes {
				t.Fatalf("%+v, want %d acknowledged, %d refused, %d deferred of %d writes", got, acknowledged, refused, deferred, writes)
			}
		}
		total(0, 0, 0, 0)
		n.mustPost(writetest.Samples(2, at, 1), 204)
		total(2, 0, 0, 1)
		n.mustPost(writetest.Samples(3, at+1, 1), 400)
		total(4, 1, 0, 2)
		n.storage.set(func(*promStorage) { outcome = peerpb.Outcome_FAILED })
		n.mustPost(writetest.Samples(4, at+2, 1), 503)
		total(7, 1, 1, 3)
		n.storage.set(func(*promStorage) { outcome = peerpb.Outcome_STORED })
		n.mustPost(writetest.Samples(110, at+3, 1), 204) // exhausts the rate limit
		total(117, 1, 1, 4)
		n.mustPost(writetest.Samples(5, at+4, 1), 503) // the body is not read, so the previous request's sample count is used as an estimate
		total(117, 1, 111, 5)
	})
}
