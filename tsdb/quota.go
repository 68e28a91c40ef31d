package tsdb

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/chunks"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/muster-metrics/muster/tsdb/torn"
)

// A Quota limits a tenant's active series across the cluster. This store estimates the cluster-wide
// number from the series in its own head.
type Quota struct {
	// Series is the cluster-wide limit. Zero means no limit.
	Series int64
	// PerMetric returns the cluster-wide limit of a metric, or zero if it has none. It is nil if no metric has a limit.
	PerMetric func(name string) int64
	// Slots is the set of slots whose series this store counts to estimate the cluster-wide number.
	// If it is nil, the store does not enforce the limit.
	Slots *SlotSet
	// Resharded is true while series that the tenant already has may arrive here for the first time,
	// because its shards have changed. The store then allows a margin, so that they are not refused
	// just because its slots have more than their share of them.
	Resharded bool
}

// SlotSet is a set of ring slots. The total number of series is extrapolated from the series in
// these slots.
type SlotSet struct {
	bits    []uint64
	slots   int
	counted int // number of slots in the set
}

// NewSlotSet returns the set of slots for which the given function returns true. The first argument
// is the total number of slots, a power of two up to 65,536.
func NewSlotSet(slots int, counts func(slot int) bool) *SlotSet {
	p := &SlotSet{bits: make([]uint64, (slots+63)/64), slots: slots}
	for i := range slots {
		if counts(i) {
			p.bits[i/64] |= 1 << (i % 64)
			p.counted++
		}
	}
	return p
}

// Share returns the fraction of all slots that are in the set, from 0 to 1.
func (p *SlotSet) Share() float64 { return float64(p.counted) / float64(p.slots) }

func (p *SlotSet) has(key uint64) bool {
	slot := key & uint64(p.slots-1)
	return p.bits[slot/64]&(1<<(slot%64)) != 0
}

var errSeriesLimit = errors.New("the tenant has reached its active series limit")

// replicaAllowance is the fraction by which a store may exceed its quota for series that another
// replica has already stored. Near the limit, replicas may have accepted different series.
const replicaAllowance = 0.5

// limit returns the number of series in the quota's slots at which this store stops accepting new
// series, for a cluster-wide limit. With hasMargin, it allows for slots with more than their share of the series.
func (q Quota) limit(series int64, hasMargin, replicated bool) float64 {
	share := float64(series) * float64(q.Slots.counted) / float64(q.Slots.slots)
	most := share
	if q.Resharded {
		most += share / 20
	}
	if q.Resharded || hasMargin { // four standard deviations
		most += 4 * math.Sqrt(share*(1-q.Slots.Share()))
	}
	if replicated {
		most += replicaAllowance * most
	}
	return most
}

// headFactor is the multiple of a limit that the counted and the refused series in a head may reach together. A replica
// that has free places while the others are full stores new series of every request, and DB.Uncount frees these places
// again, so its head would otherwise grow without limit. The bound does not apply to series that are in the head:
// replicas compact in turn, so a series gets its quorum only if the first replica with free places accepts it again later.
const headFactor = 2

// isFull reports whether a result of Quota.limit leaves no room for another series.
func isFull(counted, refused, limit float64, isInHead bool) bool {
	return counted >= limit || !isInHead && counted+refused >= headFactor*limit
}

// isLimited reports whether the tenant has a limit on all its series, or on the series of a metric.
func (q Quota) isLimited() bool { return q.Series > 0 || q.PerMetric != nil }

// applies reports whether a series limit is set and this store can estimate the tenant's
// number of series.
func (q Quota) applies() bool { return q.isLimited() && q.Slots != nil && q.Slots.counted > 0 }

// QuotaUse holds a tenant's estimated series count and its limit.
type QuotaUse struct {
	Key
	// Series is the estimated number of the tenant's active series across the cluster.
	Series float64
	// Limit is the tenant's active series limit, or zero.
	Limit int64
	// FullestMetric is the highest fraction that a metric uses of its own limit.
	FullestMetric float64
}

// Quotas returns the usage of each open tenant that has a quota and whose series count this store
// can estimate.
func (u Usage) Quotas() (all []QuotaUse) {
	for _, t := range u.d.all() {
		if q := u.d.cfg.Quota(t.key); q.applies() {
			t.ifOpen(func(e *engine) {
				counted := float64(e.counter.countIn(q.Slots))
				all = append(all, QuotaUse{t.key, counted * float64(q.Slots.slots) / float64(q.Slots.counted), q.Series, e.fullestMetric(q)})
			})
		}
	}
	return all
}

// overQuota reports whether counting the current series would exceed the quota, and sets p.refusal.
func (p *pass) overQuota(isInHead bool) bool {
	p.refusal = p.engine.checkQuota(viewBytes(p.raw), p.hash, p.replicated, isInHead)
	return p.refusal != Stored
}

// checkQuota returns Stored if the quota allows another counted series, and otherwise the outcome of its samples. The
// caller holds the writing lock.
func (e *engine) checkQuota(raw string, hash uint64, replicated, isInHead bool) Outcome {
	g := &e.growth
	if !g.quotaKnown {
		g.quota, g.quotaKnown = e.cfg.Quota(e.key), true
	}
	q := g.quota
	if !q.applies() || !q.Slots.has(e.counter.keyOf(hash)) {
		return Stored
	}
	outcome, counted := Stored, e.counter.countIn(q.Slots)
	switch {
	case e.isMetricFull(q, raw, replicated, isInHead):
		outcome = MetricLimit
	case q.Series > 0 && isFull(float64(counted), float64(e.counter.refusedIn(q.Slots)), q.limit(q.Series, false, replicated), isInHead):
		outcome = SeriesLimit
	}
	if outcome != Stored && g.readmitting.Load() { // the series may be about to get its place back, so the refusal must be retryable
		g.exhausted = true
		return Stored
	}
	return outcome
}

// recount makes a series that was excluded from the tenant's series limit (see DB.Uncount) count
// again, if the limit allows it. Otherwise it refuses all samples of the series and returns false.
func (p *pass) recount(share Share, ref storage.SeriesRef) bool {
	if !p.overQuota(true) {
		p.engine.counter.recount(ref)
		return true
	}
	for ; p.i < len(p.out) && skipSample(share); p.i++ {
		p.out[p.i] = p.refusal
	}
	return false
}

// skipSample advances past the next sample or histogram of the current series, and reports whether
// one existed.
func skipSample(share Share) bool {
	_, _, ok := share.Sample()
	if !ok {
		_, _, _, ok = share.Histogram()
	}
	return ok
}

// Uncount excludes series from the quota after the write was refused overall because of the
// tenant's limit, even though this replica may have stored them. Their samples are kept. The next
// sample of such a series is accepted only if the limit allows a new series, and the series is then
// counted again. After a crash, all series are counted.
func (d *DB) Uncount(ctx context.Context, key Key, share Share) error {
	t, err := d.find(key)
	if err != nil {
		return fmt.Errorf("uncount: %w", err)
	}
	e := t.peek()
	if e == nil {
		return nil
	}
	defer t.release(e)
	select {
	case e.writing <- struct{}{}:
	case <-ctx.Done():
		return fmt.Errorf("remove series from the series count: wait for the tenant's writes: %w", ctx.Err())
	}
	defer func() { <-e.writing }()
	app := e.db.AppenderV2(ctx)
	refs, ok := app.(storage.GetRef)
	for share.Reset(); ok && share.Next(); {
		if ref, _ := refs.GetRef(viewLabels(share.Labels()), share.Hash()); ref != 0 {
			e.counter.uncount(ref, viewLabels(share.Labels()), true)
		}
	}
	if err := app.Rollback(); err != nil {
		return errors.Join(errors.New("uncount"), err)
	}
	return nil
}

// FindActive reports for each series, given by its canonical labels, whether it counts towards the
// tenant's series limit, or did so until it was recently evicted.
func (u Usage) FindActive(ctx context.Context, key Key, series [][]byte) ([]bool, error) {
	active := make([]bool, len(series))
	t, err := u.d.find(key)
	if err != nil {
		return nil, fmt.Errorf("find active series: %w", err)
	}
	for i, raw := range series {
		active[i] = t.evicted.has(viewLabels(raw).Hash())
	}
	if t.isIdle() {
		return active, nil
	}
	e, err := t.enter(ctx, false)
	if e == nil {
		return active, err
	}
	defer t.release(e)
	select {
	case e.writing <- struct{}{}:
	case <-ctx.Done():
		return nil, fmt.Errorf("find active series: wait for the tenant's writes: %w", ctx.Err())
	}
	defer func() { <-e.writing }()
	app := e.db.AppenderV2(ctx)
	refs, _ := app.(storage.GetRef)
	for i, raw := range series {
		if ref, _ := refs.GetRef(viewLabels(raw), viewLabels(raw).Hash()); ref != 0 {
			active[i] = !e.counter.isUncounted(ref)
		}
	}
	return active, app.Rollback()
}

// evictedFor is how long an evicted series still counts as active.
const evictedFor = time.Hour

// evictedSeries remembers the series of a tenant with a series limit that EvictMoved has selected.
type evictedSeries struct {
	mu    sync.Mutex
	until map[uint64]int64 // expiry in Unix milliseconds, by series hash
}

func (s *evictedSeries) add(hashes []uint64, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.until == nil {
		s.until = make(map[uint64]int64, len(hashes))
	}
	for _, hash := range hashes {
		s.until[hash] = now.Add(evictedFor).UnixMilli()
	}
}

func (s *evictedSeries) has(hash uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.until[hash] != 0
}

func (s *evictedSeries) expire(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.until, func(_ uint64, until int64) bool { return until < now.UnixMilli() })
	if len(s.until) == 0 {
		s.until = nil
	}
}

// Admit makes series, given by their canonical labels, count towards the tenant's series limit even if
// they exceed it. Append then accepts their samples.
func (u Usage) Admit(ctx context.Context, key Key, series [][]byte) error {
	t, e, err := u.d.lockEngine(ctx, key)
	if err != nil {
		return fmt.Errorf("admit series of %s: %w", key, err)
	}
	defer t.unlockEngine(e)
	return e.admit(ctx, series)
}

// limitedSeries returns the labels of the n oldest head series with an in-order sample since the given time, if the
// tenant has a series limit. The time math.MinInt64 selects all series.
func (e *engine) limitedSeries(ctx context.Context, n, since int64) (series [][]byte, err error) {
	if !e.cfg.Quota(e.key).isLimited() {
		return nil, nil
	}
	ix, err := promtsdb.NewRangeHead(e.db.Head(), since, math.MaxInt64).Index()
	if err != nil {
		return nil, err
	}
	defer ix.Close()
	name, value := index.AllPostingsKey()
	all, err := ix.Postings(ctx, name, value)
	if err != nil {
		return nil, err
	}
	var builder labels.ScratchBuilder
	var metas []chunks.Meta
	for int64(len(series)) < n && all.Next() {
		if err := ix.Series(all.At(), &builder, &metas); err != nil {
			return nil, err
		}
		if len(metas) > 0 || since == math.MinInt64 {
			series = append(series, builder.Labels().Bytes(nil))
		}
	}
	return series, all.Err()
}

// readmit gives the series of a salvaged head their place in the series limit again. It does nothing
// while the logs are incomplete, because it would reuse the references of lost series.
func (e *engine) readmit(ctx context.Context) error {
	if e.torn {
		return nil
	}
	series, err := torn.LoadSeries(e.dir)
	if err != nil {
		e.cfg.Log.Warn("failed to read salvaged series, the series limit treats them as new", "tenant", e.key.Tenant, "err", err)
	}
	return e.admit(ctx, series)
}

// keepingPlaces runs an early compaction, and then gives a confined tenant's usual series their place in the series
// limit again. They look inactive, because their samples wait behind those that are refused. The list is chosen
// once, and lasts until a scheduled compaction. The caller holds the cutting mutex.
func (e *engine) keepingPlaces(ctx context.Context, cut func() error) error {
	if !e.growth.limits.IsConfined() || !e.cfg.Quota(e.key).isLimited() {
		return cut()
	}
	series, err := torn.LoadSeries(e.dir)
	if len(series) == 0 {
		const longestWait = 20 * time.Minute // from the first refusal to the stop, plus activeFor
		since := max(e.db.Head().MaxTime(), 0) - longestWait.Milliseconds()
		series, err = e.limitedSeries(ctx, e.growth.limits.UsualSeries(), since)
		if err == nil {
			err = torn.SaveSeries(e.dir, series)
		}
	}
	if err != nil {
		return fmt.Errorf("list the active series: %w", err)
	}
	e.growth.readmitting.Store(true)
	defer e.growth.readmitting.Store(false)
	cutErr := cut()
	if err := e.lockWriting(ctx); err != nil {
		return err
	}
	defer func() { <-e.writing }()
	if e.torn || e.loss.err() != nil { // the next opening reads the list
		return cutErr
	}
	return errors.Join(cutErr, e.admit(ctx, series))
}

// admit creates head series without samples, regardless of the series limit. They count towards the
// limit, and their samples are accepted. No append may run concurrently.
func (e *engine) admit(ctx context.Context, series [][]byte) error {
	head := e.db.Head()
	from, ok := head.AppendableMinValidTime()
	if !ok || len(series) == 0 { // the first real sample must set the time of a new head
		return nil
	}
	app := e.db.AppenderV2(ctx)
	refs, _ := app.(storage.GetRef)
	for _, raw := range series {
		if ref, _ := refs.GetRef(viewLabels(raw), viewLabels(raw).Hash()); ref != 0 {
			e.counter.recount(ref)
		} else if ls, ok := keepLabels(string(raw)); ok {
			_, _ = app.Append(0, ls, 0, max(from, head.MaxTime()), 0, nil, nil, storage.AOptions{}) // invalid labels are reported with their samples
		}
	}
	if err := app.Rollback(); err != nil { // a rollback keeps the series, and their first commit logs them
		e.torn = true
		return fmt.Errorf("create series: %w", err)
	}
	return nil
}
