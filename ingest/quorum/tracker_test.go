package quorum

import (
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/ingest/pool"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

var allOutcomes = []peerpb.Outcome{
	peerpb.Outcome_STORED, peerpb.Outcome_CONFLICT, peerpb.Outcome_HOLE, peerpb.Outcome_BAD_LABELS,
	peerpb.Outcome_BAD_HISTOGRAM, peerpb.Outcome_SERIES_LIMIT, peerpb.Outcome_FAILED,
}

// TestQuorumTrackerAgreesWithTheRule feeds the tracker random replica outcomes in a random order,
// and compares each sample's result with a reference implementation of the quorum rule. No sample
// may be decided before its result is certain.
func TestQuorumTrackerAgreesWithTheRule(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	for range 300 {
		b := writetest.Batch(t, writetest.Samples(1+rng.IntN(20), 1_700_000_000_000, 1))
		r := view.NewRing(1, "r", writetest.Table(t, 8, 3+rng.IntN(3), 3, 1+rng.IntN(3), 5))
		frames := pool.Get(1)
		p := route(r, 1, 1, b, nil, frames)
		tl := newTracker(b)
		tl.openVotes(&p, 0)
		faults := rng.IntN(3) // probability, in thirds, that a replica reports a random outcome; 0 means that every sample is stored
		votes := make([][]peerpb.Outcome, b.Samples)
		for _, k := range rng.Perm(len(p.shares)) {
			s := &p.shares[k]
			outcome := make([]peerpb.Outcome, 0, s.samples)
			clean := true
			s.each(func(n uint32) {
				o := peerpb.Outcome_STORED
				if faults > 0 && rng.IntN(3) < faults {
					o = allOutcomes[rng.IntN(len(allOutcomes))]
				}
				clean = clean && o == peerpb.Outcome_STORED
				outcome = append(outcome, o)
				votes[n] = append(votes[n], o)
			})
			if clean {
				tl.countStored(s)
			} else {
				tl.countOutcomes(s, func(i int) peerpb.Outcome { return outcome[i] })
			}
			checkTally(t, tl, r, b.Samples, votes)
			s.gather(b).buf.Release()
		}
		frames.Release()
		if tl.undecided != 0 {
			t.Fatalf("%d samples without a verdict after every answer", tl.undecided)
		}
		tl.refuseSettled()
		for n := range votes {
			slot := slotOfHash(r, 1, b.Series[n].Hash)
			if want := final(count(votes[n]), slot.Replicas.Len(), slot.Quorum); tl.samples != nil && tl.samples[n].verdict != want {
				t.Fatalf("%v, quorum %d: verdict %d in the end, want %d", votes[n], slot.Quorum, tl.samples[n].verdict, want)
			}
		}
		sum := tl.sum()
		total := sum.stored + sum.deferred
		for _, n := range sum.refused {
			total += n
		}
		if total != b.Samples {
			t.Fatalf("%+v of %d samples", sum, b.Samples)
		}
	}
}

func checkTally(t *testing.T, tl *tracker, r *view.Ring, samples int, votes [][]peerpb.Outcome) {
	t.Helper()
	undecided := 0
	for n := range samples {
		slot := slotOfHash(r, 1, tl.batch.Series[n].Hash)
		want := rule(votes[n], slot.Replicas.Len(), slot.Quorum)
		if want == open {
			undecided++
		}
		if tl.samples != nil && tl.samples[n].verdict != want {
			t.Fatalf("%v of %d replicas, quorum %d: verdict %d, want %d", votes[n], slot.Replicas.Len(), slot.Quorum, tl.samples[n].verdict, want)
		}
	}
	if undecided != tl.undecided {
		t.Fatalf("%d open, want %d", tl.undecided, undecided)
	}
}

func slotOfHash(r *view.Ring, tenant, hash uint64) *ring.Slot {
	return r.Table.At(ring.KeyOf(tenant, hash).Slot(r.Table.Slots()))
}

// rule returns the result of a sample that is certain after the given replica responses, by trying
// all possible values of the missing responses. A conflict without a quorum of refusals is decided
// only after all replicas have responded.
func rule(votes []peerpb.Outcome, replicas, quorum int) verdict {
	so := count(votes)
	missing := replicas - len(votes)
	first := final(so, replicas, quorum)
	for s := range missing + 1 {
		for c := range missing - s + 1 {
			for o := range missing - s - c + 1 {
				if final(tallied{so.stored + s, so.conflicts + c, so.others + o}, replicas, quorum) != first {
					return open
				}
			}
		}
	}
	if first == refused && so.conflicts+so.others <= replicas-quorum {
		if missing > 0 {
			return open
		}
		return deferred
	}
	return first
}

// tallied counts the replica responses for a sample: stored, conflicts, and other
// permanent refusals.
type tallied struct{ stored, conflicts, others int }

func count(votes []peerpb.Outcome) (c tallied) {
	for _, o := range votes {
		if o == peerpb.Outcome_STORED {
			c.stored++
		} else if class, ok := refusalClassOf(o); ok && class == conflict {
			c.conflicts++
		} else if ok {
			c.others++
		}
	}
	return c
}

func final(c tallied, replicas, quorum int) verdict {
	switch {
	case c.stored >= quorum:
		return acked
	case c.conflicts+c.others > replicas-quorum, c.stored+c.conflicts >= quorum:
		return refused
	default:
		return deferred
	}
}

func TestQuorumTrackerReportsTheMostFrequentReason(t *testing.T) {
	b := writetest.Batch(t, writetest.Samples(1, 1, 1))
	r := view.NewRing(1, "r", writetest.Table(t, 8, 5, 5, 2, 5))
	frames := pool.Get(1)
	defer frames.Release()
	p := route(r, 1, 1, b, nil, frames)
	tl := newTracker(b)
	tl.openVotes(&p, 0)
	for i, o := range []peerpb.Outcome{peerpb.Outcome_CONFLICT, peerpb.Outcome_SERIES_LIMIT, peerpb.Outcome_SERIES_LIMIT, peerpb.Outcome_SERIES_LIMIT} {
		tl.countOutcomes(&p.shares[i], func(int) peerpb.Outcome { return o })
	}
	if sum := tl.sum(); tl.undecided != 0 || sum.refused != [len(refusalClasses)]int{0, 0, 0, 1} {
		t.Errorf("%+v", sum)
	}
	for i := range p.shares {
		p.shares[i].gather(b).buf.Release()
	}
}

func TestReroutedSeriesStartsWithoutVotes(t *testing.T) {
	b := writetest.Batch(t, writetest.Samples(1, 1, 1))
	r := view.NewRing(1, "r", writetest.Table(t, 8, 3, 3, 2, 5))
	frames := pool.Get(1)
	defer frames.Release()
	p := route(r, 1, 1, b, nil, frames)
	tl := newTracker(b)
	tl.openVotes(&p, 0)
	stale := func(int) peerpb.Outcome { return peerpb.Outcome_STALE_SERIES }
	tl.countStored(&p.shares[0])
	tl.countOutcomes(&p.shares[1], stale)
	tl.countOutcomes(&p.shares[2], stale)
	again := tl.takeStale()
	if len(again) != 1 || tl.undecided != 1 {
		t.Fatalf("stale %v, open %d", again, tl.undecided)
	}
	p2 := route(r, 1, 1, b, again, frames)
	tl.openVotes(&p2, 1)
	tl.countStored(&p2.shares[0])
	tl.countStored(&p.shares[1]) // a late response to the first routing attempt is ignored
	if tl.undecided != 1 {
		t.Fatal("votes of two rounds were added up")
	}
	tl.countStored(&p2.shares[1])
	if sum := tl.sum(); tl.undecided != 0 || sum.stored != 1 {
		t.Fatalf("%+v", sum)
	}
	for _, s := range append(p.shares, p2.shares...) {
		s.gather(b).buf.Release()
	}
}

// TestReplicaThatAnswersTwiceCountsOnce covers a series whose first sample has a quorum and whose
// second must be resent, so that both samples are resent.
func TestReplicaThatAnswersTwiceCountsOnce(t *testing.T) {
	req := writetest.Samples(1, 1, 1)
	req.Timeseries[0].Samples = append(req.Timeseries[0].Samples, prompb.Sample{Timestamp: 2, Value: 1})
	b := writetest.Batch(t, req)
	r := view.NewRing(1, "r", writetest.Table(t, 8, 3, 3, 2, 5))
	frames := pool.Get(1)
	defer frames.Release()
	p := route(r, 1, 1, b, nil, frames)
	tl := newTracker(b)
	tl.openVotes(&p, 0)
	second := func(o peerpb.Outcome) func(int) peerpb.Outcome {
		return func(i int) peerpb.Outcome { return []peerpb.Outcome{peerpb.Outcome_STORED, o}[i] }
	}
	tl.countOutcomes(&p.shares[0], second(peerpb.Outcome_STALE_SERIES))
	tl.countOutcomes(&p.shares[1], second(peerpb.Outcome_STALE_SERIES))
	p2 := route(r, 1, 1, b, tl.takeStale(), frames)
	tl.openVotes(&p2, 1)
	tl.countStored(&p2.shares[0])
	tl.countStored(&p2.shares[1])
	if tl.undecided != 0 || tl.onAllReplicas(0) {
		t.Errorf("%d open; two of three replicas have answered, all have it: %t", tl.undecided, tl.onAllReplicas(0))
	}
	for _, s := range append(p.shares, p2.shares...) {
		s.gather(b).buf.Release()
	}
}

// TestOutcomesBelongToTheirSamples delivers responses after some of their series have been resent.
// The outcomes for resent series must be ignored, and the remaining outcomes must be attributed to
// the right samples.
func TestOutcomesBelongToTheirSamples(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	for range 300 {
		b := writetest.Batch(t, writetest.Samples(2+rng.IntN(10), 1_700_000_000_000, 1))
		r := view.NewRing(1, "r", writetest.Table(t, 8, 3, 3, 2, 5))
		frames := pool.Get(1)
		p := route(r, 1, 1, b, nil, frames)
		w := &write{Request: Request{Batch: b}, quorum: newTracker(b), failures: map[string]int{}}
		w.quorum.openVotes(&p, 0)
		again := make([]bool, len(b.Series))
		for n := range again {
			if again[n] = rng.IntN(2) == 0; again[n] {
				w.quorum.openSeries(uint32(n), 1, p.vote)
			}
		}
		lost := make([]uint8, b.Samples)
		for k := range p.shares {
			s := &p.shares[k]
			res, at := &peerpb.ShareResult{Status: peerpb.Status_DONE}, uint32(0)
			s.each(func(n uint32) {
				if rng.IntN(2) == 0 {
					res.Outcomes = append(res.Outcomes, &peerpb.SampleOutcome{Index: at, Outcome: peerpb.Outcome_STALE_SERIES})
					lost[n]++
				}
				at++
			})
			w.countSome(shareReply{share: s, who: "n1", res: res})
			s.gather(b).buf.Release()
		}
		frames.Release()
		for n := range b.Series {
			got := w.quorum.samples[n]
			if again[n] && got.stored+got.lost > 0 {
				t.Fatalf("series %d was sent again and has %d + %d votes from before", n, got.stored, got.lost)
			}
			if want := lost[n]; !again[n] && (got.lost != want || got.stored != 3-want) {
				t.Fatalf("series %d: %d lost and %d stored, want %d and %d", n, got.lost, got.stored, want, 3-want)
			}
		}
	}
}
