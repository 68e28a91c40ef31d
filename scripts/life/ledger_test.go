package life

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
)

// point identifies a sample of a tenant.
type point struct {
	series int
	at     int64
}

// holders is a bitmask of the nodes that store a given sample.
type holders uint64

// anyHolder is a placeholder node bitmask for samples read from query results or the bucket, where
// the test does not count replicas.
const anyHolder holders = 1

// found maps each sample that the test read back to the nodes that store it.
type found map[point]holders

// expectation selects the sent samples that must be present: those whose timestamps are in (from, to]
// and that were acknowledged before the time in the ackedBefore field.
type expectation struct {
	from, to, ackedBefore int64
	// replicated requires each sample to be on as many nodes as its ring's replication
	// factor.
	replicated bool
	// complete also requires the samples that are at risk.
	complete bool
	// imported also requires the imported samples.
	imported bool
	// hidden forbids deleted samples.
	hidden bool
	// skipped reports whether the samples of a time may be missing. It may be nil.
	skipped func(at int64) bool
}

// compare returns an error if an expected sample has too few replicas, or if a stored sample was
// never sent.
func (t *tenant) compare(samples found, want expectation) (checked int, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	lacking, example, last := 0, "", int64(0)
	from, to := want.from, want.to
	for p := range samples {
		from, to = min(from, p.at), max(to, p.at)
	}
	for _, s := range slices.Concat(t.ledger, t.imported) {
		if s.at < from || s.at > to { // This skips most of a long run's ledger.
			continue
		}
		due := s.acked != 0 && s.acked < want.ackedBefore && s.at > want.from && s.at <= want.to &&
			(want.complete || !s.atRisk) && (want.imported || !s.imported)
		if due && want.skipped != nil {
			due = !want.skipped(s.at)
		}
		copies := 1
		if want.replicated {
			copies = int(s.copies)
		}
		for _, id := range s.series() {
			h := samples[point{id, s.at}]
			delete(samples, point{id, s.at})
			mayLack, mustLack := t.isDeleted(point{id, s.at}, want.ackedBefore)
			if want.hidden && mustLack && h != 0 {
				return checked, fmt.Errorf("series %d of %s has a deleted sample at %s", id, t.name, age(time.UnixMilli(s.at)))
			}
			if !due || mayLack {
				continue
			}
			checked++
			if has := bits.OnesCount64(uint64(h)); has < copies {
				lacking, last = lacking+1, s.at
				if example == "" {
					example = fmt.Sprintf("series %d at %s, acknowledged %s, has %d of %d copies (nodes %b)", id, age(time.UnixMilli(s.at)), age(time.UnixMilli(s.acked)), has, copies, h)
				}
			}
		}
	}
	if lacking > 0 {
		return checked, fmt.Errorf("%d of %d acknowledged samples of %s are missing; first: %s; last: %s", lacking, checked, t.name, example, age(time.UnixMilli(last)))
	}
	for p := range samples {
		return checked, fmt.Errorf("%d samples were never sent by %s or were deleted, such as series %d at %s", len(samples), t.name, p.series, age(time.UnixMilli(p.at)))
	}
	return checked, nil
}

// collect reads the samples of a store or block into the given set, checks their values, and closes
// the querier.
func (t *tenant) collect(q storage.ChunkQuerier, holder holders, into found) (err error) {
	defer func() { err = errors.Join(err, q.Close()) }()
	set := q.Select(context.Background(), false, nil, labels.MustNewMatcher(labels.MatchEqual, "__name__", "m"))
	for set.Next() {
		id, _ := strconv.Atoi(set.At().Labels().Get("id"))
		chunks := set.At().Iterator(nil)
		for chunks.Next() {
			it := chunks.At().Chunk.Iterator(nil)
			for kind := it.Next(); kind != chunkenc.ValNone; kind = it.Next() {
				if err := t.checkSample(id, kind, it); err != nil {
					return err
				}
				into[point{id, it.AtT()}] |= holder
			}
			if it.Err() != nil {
				return it.Err()
			}
		}
		if chunks.Err() != nil {
			return chunks.Err()
		}
	}
	return set.Err()
}

func (t *tenant) checkSample(series int, kind chunkenc.ValueType, it chunkenc.Iterator) error {
	if kind == chunkenc.ValFloat {
		at, v := it.At()
		return t.checkFloat(series, at, v)
	}
	if at, h := it.AtFloatHistogram(nil); series >= histogramSeries || !h.Equals(t.histogram(series, at)) {
		return fmt.Errorf("series %d of %s has a histogram at %s that was never sent", series, t.name, age(time.UnixMilli(at)))
	}
	return nil
}

func (t *tenant) checkFloat(series int, at int64, v float64) error {
	want, origin := float64(t.value(series, at)), "never sent"
	if v == want && series >= histogramSeries {
		return nil
	}
	if v == -want {
		origin = "refused as a conflict"
	}
	return fmt.Errorf("series %d of %s has the value %.0f at %s, which was %s", series, t.name, v, age(time.UnixMilli(at)), origin)
}
