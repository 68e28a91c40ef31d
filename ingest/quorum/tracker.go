package quorum

import (
	"slices"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// verdict is the result of writing one sample, decided from the responses of its replicas.
type verdict uint8

const (
	open     verdict = iota // too few replicas have responded to decide the sample
	acked                   // stored by a quorum
	refused                 // refused permanently
	deferred                // no quorum because of a transient failure; the sender must retry
)

const (
	// conflict and seriesLimit are indexes in refusalClasses.
	conflict    = 0
	seriesLimit = 3
)

// refusalClasses lists the outcomes that are caused by the sample rather than by a failure of the
// replica.
var refusalClasses = [...]peerpb.Outcome{
	conflict: peerpb.Outcome_CONFLICT, peerpb.Outcome_BAD_LABELS, peerpb.Outcome_BAD_HISTOGRAM, seriesLimit: peerpb.Outcome_SERIES_LIMIT,
}

func refusalClassOf(o peerpb.Outcome) (int, bool) {
	if o == peerpb.Outcome_METRIC_LIMIT {
		return seriesLimit, true
	}
	class := slices.Index(refusalClasses[:], o)
	return max(class, 0), class >= 0
}

// refusals counts the replicas that refused a sample permanently, by reason. It is indexed like
// refusalClasses.
type refusals [len(refusalClasses)]uint8

// sampleVotes counts the replicas' outcomes for one sample.
type sampleVotes struct {
	verdict verdict
	stored  uint8
	lost    uint8    // number of replicas that failed to store the sample for a transient reason
	stale   bool     // whether a replica reported that the series' slot has moved; this also counts as a failure
	refused refusals // number of permanent refusals for each reason in refusalClasses
	// metricFull is true if a refusal in the class seriesLimit concerns the limit of the series' metric.
	metricFull bool
}

func (b *sampleVotes) refusals() int {
	return int(b.refused[0]) + int(b.refused[1]) + int(b.refused[2]) + int(b.refused[3])
}

// seriesVotes counts the replicas' responses for one series.
type seriesVotes struct {
	replicas, quorum uint8
	stored           uint8 // number of replicas that stored the whole series; used until the first failure
	round            uint8 // the series' latest routing attempt; responses to earlier attempts are ignored
	rerouted         bool  // whether the series has been queued for rerouting because its slot has moved
}

// tracker counts the replicas' responses until every sample of a write is acknowledged, refused or
// left for the sender to retry. It performs no I/O; the write type does the sending and waiting. It
// counts per series while every replica stores everything, and per sample after the first failure.
type tracker struct {
	batch     *wire.Batch
	series    []seriesVotes
	samples   []sampleVotes // replica responses per sample; nil until the first failure
	undecided int           // number of samples and exemplars whose result is not known yet
	// stale lists the undecided series whose slots a replica has reported as moved. They
	// are rerouted, unless the other replicas' responses decide them first.
	stale []uint32
}

func newTracker(b *wire.Batch) *tracker {
	return &tracker{batch: b, series: make([]seriesVotes, len(b.Series)), undecided: b.Items()}
}

// openVotes starts counting replica responses for the series that have just been routed. For series
// that were sent before, it resets the counts of all samples that are neither acknowledged nor
// permanently refused.
func (t *tracker) openVotes(p *plan, round uint8) {
	for i := range p.shares {
		p.shares[i].round = round
		p.shares[i].each(func(n uint32) { t.openSeries(n, round, p.vote) })
	}
	for _, n := range p.short {
		t.eachSample(n, func(b *sampleVotes) { t.decide(b, deferred) })
	}
}

func (t *tracker) openSeries(n uint32, round uint8, vote func(uint32) (int, int)) {
	e := &t.series[n]
	if e.replicas > 0 && e.round == round {
		return
	}
	replicas, quorum := vote(n)
	if round > 0 {
		t.eachSample(n, func(b *sampleVotes) {
			if b.verdict == deferred {
				t.undecided++
			}
			if b.verdict == open || b.verdict == deferred {
				*b = sampleVotes{}
			}
		})
	}
	*e = seriesVotes{replicas: uint8(replicas), quorum: uint8(quorum), round: round}
}

// countStored counts a share that the replica has stored completely.
func (t *tracker) countStored(s *share) {
	if t.samples != nil {
		t.countOutcomes(s, nil)
		return
	}
	s.each(func(n uint32) {
		e := &t.series[n]
		e.stored++
		if e.stored == e.quorum {
			t.undecided -= int(t.batch.Series[n].Samples)
		}
	})
}

// countOutcomes counts one replica's outcome for each sample of a share, in order. The outcome
// callback is nil if all samples were stored.
func (t *tracker) countOutcomes(s *share, outcome func(i int) peerpb.Outcome) {
	t.trackSamples()
	i := 0
	s.each(func(n uint32) {
		e, first := &t.series[n], t.batch.Series[n].First
		samples := int(t.batch.Series[n].Samples)
		if e.round != s.round {
			i += samples
			return
		}
		for k := range samples {
			o := peerpb.Outcome_STORED
			if outcome != nil {
				o = outcome(i)
			}
			t.countVote(n, e, &t.samples[int(first)+k], o)
			i++
		}
	})
}

// countVote counts one replica's outcome for one sample, and decides the sample if possible.
func (t *tracker) countVote(n uint32, e *seriesVotes, b *sampleVotes, o peerpb.Outcome) {
	if c, ok := refusalClassOf(o); ok {
		b.refused[c]++
		b.metricFull = b.metricFull || o == peerpb.Outcome_METRIC_LIMIT
	} else if o == peerpb.Outcome_STORED {
		b.stored++
	} else {
		b.lost++
		b.stale = b.stale || o == peerpb.Outcome_STALE_SERIES
	}
	if b.verdict != open {
		return
	}
	replicas, quorum, refusedVotes := int(e.replicas), int(e.quorum), b.refusals()
	pending := replicas - int(b.stored) - int(b.lost) - refusedVotes
	switch hopeless := int(b.stored)+pending < quorum; {
	case int(b.stored) >= quorum:
		t.decide(b, acked)
	case refusedVotes > replicas-quorum:
		t.decide(b, refused)
	case b.stale:
		if !e.rerouted {
			e.rerouted = true
			t.stale = append(t.stale, n)
		}
	case hopeless && (pending == 0 || refusedVotes+pending <= replicas-quorum && t.settled(n, b)+pending < quorum):
		t.decide(b, deferred) // the sample can neither reach a quorum nor be refused permanently, so the sender must retry
	}
}

// trackSamples switches from counting replica responses per series to counting them per sample.
func (t *tracker) trackSamples() {
	if t.samples != nil {
		return
	}
	t.samples = make([]sampleVotes, t.batch.Items())
	for n := range t.series {
		e := &t.series[n]
		v := open
		if e.quorum > 0 && e.stored >= e.quorum {
			v = acked
		}
		s := t.batch.Series[n]
		for k := s.First; k < s.First+s.Samples; k++ {
			t.samples[k] = sampleVotes{verdict: v, stored: e.stored}
		}
	}
}

// deferUndecided marks the undecided samples of the given series as failed, for the sender to
// retry; nil means all series.
func (t *tracker) deferUndecided(series []uint32) {
	if t.undecided == 0 {
		return
	}
	if series == nil {
		series = seriesNumbers(len(t.series))
	}
	for _, n := range series {
		t.eachSample(n, func(b *sampleVotes) { t.decide(b, deferred) })
	}
}

// onAllReplicas reports whether every replica has stored the first sample of a series. It returns
// false for resent series, because a replica may then have been counted twice.
func (t *tracker) onAllReplicas(n uint32) bool {
	e, stored := &t.series[n], t.series[n].stored
	if t.samples != nil {
		stored = t.samples[t.batch.Series[n].First].stored
	}
	return e.round == 0 && e.replicas > 0 && stored >= e.replicas
}

// seriesWith returns the series that have a sample for which match returns true. It skips exemplars
// and metadata, and returns nil before the first failure.
func (t *tracker) seriesWith(match func(*seriesVotes, *sampleVotes) bool) (found []uint32) {
	if t.samples == nil {
		return nil
	}
	for n, s := range t.batch.Series {
		k, end := s.First, s.First+s.Samples
		for k < end && !match(&t.series[n], &t.samples[k]) {
			k++
		}
		if k < end && !t.isSideData(uint32(n)) {
			found = append(found, uint32(n))
		}
	}
	return found
}

// isSideData reports whether the n-th entry of the batch holds exemplars or metadata, which never
// create a series.
func (t *tracker) isSideData(n uint32) bool {
	k := t.batch.Kind(t.batch.Series[n])
	return k == wire.Exemplars || k == wire.Descriptors
}

// eachRefused calls f with the index of each permanently refused sample.
func (t *tracker) eachRefused(f func(sample int)) {
	for sample := range t.samples {
		if t.samples[sample].verdict == refused {
			f(sample)
		}
	}
}

// isUndecided reports whether any sample of series n is still waiting for enough replica responses.
func (t *tracker) isUndecided(n uint32) (found bool) {
	t.eachSample(n, func(b *sampleVotes) { found = found || b.verdict == open })
	return found
}

// takeStale returns and clears the list of series to reroute.
func (t *tracker) takeStale() []uint32 {
	s := t.stale
	t.stale = nil
	return s
}

func (t *tracker) eachSample(n uint32, f func(*sampleVotes)) {
	t.trackSamples()
	s := t.batch.Series[n]
	for k := s.First; k < s.First+s.Samples; k++ {
		f(&t.samples[k])
	}
}

func (t *tracker) decide(b *sampleVotes, v verdict) {
	if b.verdict == open {
		b.verdict = v
		t.undecided--
	}
}

// summary counts the samples and exemplars of a write by result: stored, refused permanently, or to
// be retried.
type summary struct {
	stored, deferred int
	histograms       int // number of stored samples that are native histograms
	// refused counts the refused samples by reason, and first holds the first
	// series that was refused for each reason. Both are indexed like refusalClasses.
	refused       [len(refusalClasses)]int
	first         [len(refusalClasses)]uint32
	firstDeferred uint32
	// overMetric has the series of each sample that a limit per metric has refused. refused omits these samples.
	overMetric []uint32
	// Exemplars that did not reach a quorum affect the response only if the write has no samples.
	exemplars, deferredExemplars int
	refusedExemplars             [len(refusalClasses)]int
}

func (t *tracker) sum() summary {
	var out summary
	b := t.batch
	if t.samples == nil && t.undecided == 0 {
		out.stored, out.histograms, out.exemplars = b.Samples, b.Histograms, b.Exemplars
		return out
	}
	for n := range t.series {
		kind := wire.Floats
		if b.Histograms+b.Exemplars > 0 {
			kind = b.Kind(b.Series[n])
		}
		t.eachSample(uint32(n), func(v *sampleVotes) { out.count(uint32(n), kind, v) })
	}
	return out
}

// count adds the result of one sample or exemplar of series n to the summary.
func (s *summary) count(n uint32, kind wire.Kind, b *sampleVotes) {
	exemplar := kind == wire.Exemplars
	switch {
	case b.verdict == acked && exemplar:
		s.exemplars++
	case b.verdict == acked:
		s.stored++
		if kind == wire.Histograms {
			s.histograms++
		}
	case b.verdict == refused && exemplar:
		s.refusedExemplars[mostFrequent(b.refused)]++
	case b.verdict == refused && b.metricFull && mostFrequent(b.refused) == seriesLimit:
		s.overMetric = append(s.overMetric, n)
	case b.verdict == refused:
		c := mostFrequent(b.refused)
		if s.refused[c]++; s.refused[c] == 1 {
			s.first[c] = n
		}
	default:
		if s.deferred+s.deferredExemplars == 0 {
			s.firstDeferred = n
		}
		if exemplar {
			s.deferredExemplars++
		} else {
			s.deferred++
		}
	}
}

func mostFrequent(counts refusals) int {
	best := 0
	for i, n := range counts {
		if n > counts[best] {
			best = i
		}
	}
	return best
}

// settled returns the number of replicas on which a retry of the sample would change nothing,
// because they have stored it or have another value at its timestamp. For an exemplar every refusal
// counts, because an exemplar is not worth a retry.
func (t *tracker) settled(n uint32, b *sampleVotes) int {
	if t.isSideData(n) {
		return int(b.stored) + b.refusals()
	}
	return int(b.stored) + int(b.refused[conflict])
}

// refuseSettled permanently refuses each sample that missed its quorum if a quorum of replicas has
// some value at its timestamp, either this sample's or a conflicting one. Queries find a value
// there, and a retry would only block the sender's queue until another replica returns.
//
// Samples whose slot a replica reported as moved stay retryable, because a retry goes to other
// replicas and may reach a quorum. For the same reason refuseSettled runs last, after series that
// only some replicas refused at the series limit have been resent.
func (t *tracker) refuseSettled() {
	if t.samples == nil {
		return
	}
	for n := range t.series {
		quorum := int(t.series[n].quorum)
		t.eachSample(uint32(n), func(b *sampleVotes) {
			if b.verdict != deferred || b.stale || int(b.stored) >= quorum || t.settled(uint32(n), b) < quorum {
				return
			}
			b.verdict = refused
			if !t.isSideData(uint32(n)) {
				b.refused = refusals{conflict: b.refused[conflict]} // report the conflicting value as the only reason for the refusal
			}
		})
	}
}

// awaitsExemplars reports whether the results of all samples of a write are known and only
// exemplars are still undecided.
func (t *tracker) awaitsExemplars() bool {
	if t.undecided == 0 || t.undecided > t.batch.Exemplars || t.batch.Samples == 0 {
		return false
	}
	t.trackSamples()
	return len(t.seriesWith(func(_ *seriesVotes, b *sampleVotes) bool { return b.verdict == open })) == 0
}
