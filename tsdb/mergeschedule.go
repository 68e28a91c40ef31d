package tsdb

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/muster-metrics/muster/tsdb/concat"
	"github.com/muster-metrics/muster/tsdb/memory"
	"github.com/muster-metrics/muster/tsdb/pace"
	"github.com/muster-metrics/muster/tsdb/packed"
)

// MergeSchedule selects the archived blocks that are merged. Only tests change its defaults.
type MergeSchedule struct {
	// Widths holds the lengths of the periods whose blocks are merged, longest first. Periods are aligned to the Unix
	// epoch. Default: 14 days and one day.
	Widths []time.Duration
	// Age is the time from a period's end to its merge. Default 24h, because an upload of late samples reads all
	// blocks that overlap them.
	Age time.Duration
	// PerRetention is how many periods must fit into the retention, because a block expires as a whole. Default 10.
	PerRetention int
}

func (s MergeSchedule) withDefaults() MergeSchedule {
	const day = 24 * time.Hour
	if s.Widths == nil {
		s.Widths = []time.Duration{14 * day, day}
	}
	s.Age = cmp.Or(s.Age, day)
	s.PerRetention = cmp.Or(s.PerRetention, 10)
	return s
}

// A period is a time range [mint, maxt) whose blocks are merged.
type period struct{ mint, maxt int64 }

// periodOf returns the longest period that contains a block and is due.
func (s MergeSchedule) periodOf(b blockSpan, now time.Time, retention time.Duration) (_ period, due bool) {
	for _, width := range s.Widths {
		ms := width.Milliseconds()
		mint := b.mint - (b.mint%ms+ms)%ms
		allowed := retention <= 0 || width <= retention/time.Duration(s.PerRetention)
		if allowed && b.maxt <= mint+ms && mint+ms <= now.Add(-s.Age).UnixMilli() {
			return period{mint, mint + ms}, true
		}
	}
	return period{}, false
}

const (
	mergeEvery = time.Minute
	// The first rounds are frequent, because a node learns the cluster version and its uploads soon after its start.
	firstMergeRounds = 40
	firstMergeEvery  = 3 * time.Second
	// A period with unchanged blocks is read again after mergeRetry if its merge has failed or lacked disk space, and
	// after mergeReview if it had nothing to merge.
	mergeRetry  = time.Hour
	mergeReview = 24 * time.Hour

	maxMergedBytes = 2 << 30
)

func (d *DB) runMerges(ctx context.Context) {
	for round := 0; ; round++ {
		pause := mergeEvery
		if round < firstMergeRounds {
			pause = firstMergeEvery
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(max(pause, d.cfg.MinInterval)):
		}
		if d.cfg.MayMerge != nil && d.cfg.MayMerge() {
			d.MergeBlocks(ctx)
		}
	}
}

// MergeBlocks merges the archived blocks of all periods that are due, and logs failures. It opens no TSDB, and reads no
// file if there is nothing to do. Run calls it periodically.
func (d *DB) MergeBlocks(ctx context.Context) {
	var failed failures
	var throttle pace.Throttle
	for _, t := range d.all() {
		throttle.Wait()
		if ctx.Err() != nil || !d.isOpen() {
			break
		}
		if err := t.mergeDue(ctx); err != nil && ctx.Err() == nil {
			d.met.mergeFailures.Inc()
			failed.add(t.key, err)
		}
	}
	failed.log(d.cfg.Log, "failed to merge local blocks")
}

// mergeDue merges a tenant's blocks until none is left to merge, or an erasure needs its turn.
func (t *tenant) mergeDue(ctx context.Context) (failure error) {
	s := &t.merges
	if !s.tryLock() {
		return nil
	}
	defer s.unlock()
	s.erasureWaits.Store(false)
	now := t.d.cfg.Now()
	maps.DeleteFunc(s.paused, func(_ uint64, until time.Time) bool { return !now.Before(until) || until.Sub(now) > mergeReview })
	for again := true; again; {
		again = false
		for _, blocks := range t.duePeriods(now) {
			key := hashOfIDs(blocks)
			if t.d.cfg.mayPack() { // which gives paused periods more to do
				key++
			}
			if _, paused := s.paused[key]; paused || !t.mayReplace(blocks) {
				continue
			}
			merged, err := t.mergePeriod(ctx, blocks)
			switch {
			case ctx.Err() != nil, errors.Is(err, ErrMergeDeferred):
				return failure
			case errors.Is(err, errMergeSpace) && !merged:
				s.pause(key, now.Add(mergeRetry))
			case err != nil && !t.archive.hasAll(blocks): // an input was replaced, has expired, or was dropped or quarantined
				again = true
			case err != nil:
				s.pause(key, now.Add(mergeRetry))
				failure = cmp.Or(failure, err)
			case merged:
				again = true
			default:
				s.pause(key, now.Add(mergeReview))
			}
		}
	}
	return failure
}

// duePeriods returns the unexpired blocks of each due period that has several, and each other block that may need packing.
// The newest come first.
func (t *tenant) duePeriods(now time.Time) (due [][]blockSpan) {
	t.mu.Lock()
	retention := t.settings.Retention
	t.mu.Unlock()
	isExpired := t.expiryRule()
	periods := map[period][]blockSpan{}
	for _, b := range t.archive.filter(func(b blockSpan) bool { return !isExpired(b) }) {
		if p, ok := t.d.cfg.Merges.periodOf(b, now, retention); ok {
			periods[p] = append(periods[p], b)
		} else if t.d.cfg.needsPacking(b) {
			due = append(due, []blockSpan{b})
		}
	}
	for _, blocks := range periods {
		if len(blocks) > 1 || t.d.cfg.needsPacking(blocks[0]) {
			due = append(due, blocks)
		}
	}
	slices.SortFunc(due, func(a, b []blockSpan) int { return cmp.Compare(b[0].maxt, a[0].maxt) })
	return due
}

func hashOfIDs(blocks []blockSpan) (sum uint64) {
	for _, b := range blocks {
		sum += xxhash.Sum64(b.id[:])
	}
	return sum
}

// mayReplace reports whether no upload needs the blocks.
func (t *tenant) mayReplace(blocks []blockSpan) bool {
	return !slices.ContainsFunc(blocks, func(b blockSpan) bool { return t.d.cfg.bucketMayLack(t.key, b.id) })
}

// mergePeriod makes one pass over a period's blocks, and reports whether it has merged any.
func (t *tenant) mergePeriod(ctx context.Context, blocks []blockSpan) (merged bool, err error) {
	if err := t.finishMerge(ctx); err != nil {
		return false, err
	}
	var inputs []concat.Input
	for _, b := range blocks {
		dir := t.archive.path(b)
		in, err := concat.Read(dir)
		if err != nil {
			return false, cmp.Or(t.openFailed(dir, err), err)
		}
		inputs = append(inputs, in)
	}
	limits := t.d.cfg.mergeLimits()
	merged, err = t.mergeGroups(ctx, concat.Plan(inputs, limits))
	if merged || !t.d.cfg.mayPack() || err != nil && !errors.Is(err, errMergeSpace) {
		return merged, err
	}
	t.warnOfLargeIndexes(inputs, limits)
	merged, packErr := t.mergeGroups(ctx, concat.PlanPacking(inputs, limits)) // that may also make room for the merge
	return merged, cmp.Or(packErr, err)
}

// mergeGroups reports whether it has merged any group.
func (t *tenant) mergeGroups(ctx context.Context, plan []concat.Group) (merged bool, spaceErr error) {
	for _, group := range plan {
		if t.merges.erasureWaits.Load() {
			return merged, ErrMergeDeferred
		}
		switch err := t.merge(ctx, group); {
		case errors.Is(err, errMergeSpace): // a smaller group may fit
			spaceErr = err
		case err != nil:
			return merged, err
		default:
			merged = true
		}
	}
	return merged, spaceErr
}

func (c *Config) mergeLimits() concat.Limits {
	limits := concat.Limits{Bytes: maxMergedBytes, HeapBytes: memory.LocalMerge.Of(cmp.Or(c.MemoryBudget, 8<<30))}
	if c.mayPack() {
		limits.HeapBytes -= min(packed.WriterBytes, limits.HeapBytes/2)
	}
	if c.MaxBytes > 0 { // a block is dropped as a whole
		limits.Bytes = min(limits.Bytes, c.MaxBytes/10)
	}
	return limits
}
