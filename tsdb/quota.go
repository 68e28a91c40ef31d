package tsdb

import (
	"context"
	"errors"
	"fmt"

	"github.com/prometheus/prometheus/storage"
)

// A Quota limits the active series of a tenant in the whole cluster. This store estimates
// their number from the series in its head.
type Quota struct {
	// Series is the limit for the whole cluster; 0: there is none.
	Series int64
	// Slots is where this store counts series; nil: nowhere, and it refuses none.
	Slots *SlotSet
}

// SlotSet is a set of slots of a ring. From the series in them follows the number of all
// series.
type SlotSet struct {
	bits    []uint64
	slots   int
	counted int // how many slots are in the set
}

// NewSlotSet makes the set of the slots for which counts returns true. slots is their total
// number, a power of two and at most 65,536.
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

// Share is the part of all slots that are in the set, from 0 to 1.
func (p *SlotSet) Share() float64 { return float64(p.counted) / float64(p.slots) }

func (p *SlotSet) has(key uint64) bool {
	slot := key & uint64(p.slots-1)
	return p.bits[slot/64]&(1<<(slot%64)) != 0
}

var errSeriesLimit = errors.New("the tenant's active series are at their limit")

// replicaAllowance is how much a store may exceed its quota with series that another
// replica already holds: the replicas may have accepted different ones.
const replicaAllowance = 0.5

// limit is the number of series in the quota's part up to which this store takes new ones.
func (q Quota) limit(replicated bool) float64 {
	most := float64(q.Series) * float64(q.Slots.counted) / float64(q.Slots.slots)
	if replicated {
		most += replicaAllowance * most
	}
	return most
}

// applies says whether there is a limit, and this store can estimate the series.
func (q Quota) applies() bool { return q.Series > 0 && q.Slots != nil && q.Slots.counted > 0 }

// QuotaUse compares a tenant with its quota.
type QuotaUse struct {
	Key
	// Series is the estimated number of its active series in the whole cluster.
	Series float64
	// Limit is its limit.
	Limit int64
}

// Quotas lists the open tenants with a quota that this store can estimate.
func (u Usage) Quotas() (all []QuotaUse) {
	for _, t := range u.d.all() {
		if q := u.d.cfg.Quota(t.key); q.applies() {
			t.ifOpen(func(e *engine) {
				counted := float64(e.counter.countIn(q.Slots))
				all = append(all, QuotaUse{t.key, counted * float64(q.Slots.slots) / float64(q.Slots.counted), q.Series})
			})
		}
	}
	return all
}

// overQuota says whether the current series, which would be new, exceeds the quota.
func (p *pass) overQuota() bool {
	e := p.engine
	if !p.quotaKnown {
		p.quota, p.quotaKnown = e.cfg.Quota(e.key), true
	}
	q := p.quota
	return q.applies() && q.Slots.has(e.counter.keyOf(p.hash)) && float64(e.counter.countIn(q.Slots)) >= q.limit(p.replicated)
}

// recount counts the current series again, or refuses all of its samples.
func (p *pass) recount(share Share, ref storage.SeriesRef) bool {
	if !p.overQuota() {
		p.engine.counter.recount(ref)
		return true
	}
	for ; p.i < len(p.out) && skipSample(share); p.i++ {
		p.out[p.i] = SeriesLimit
	}
	return false
}

// skipSample moves to the next sample or histogram of the series.
func skipSample(share Share) bool {
	_, _, ok := share.Sample()
	if !ok {
		_, _, _, ok = share.Histogram()
	}
	return ok
}

// Uncount stops counting series that the replicas together have refused because of the
// tenant's limit, though this store may have stored them. Their samples stay. The next
// sample of such a series is taken if the limit allows a new series, which then counts
// again. A restart counts all series.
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
		return fmt.Errorf("uncount: wait for the tenant's writes: %w", ctx.Err())
	}
	defer func() { <-e.writing }()
	app := e.db.AppenderV2(ctx)
	refs, ok := app.(storage.GetRef)
	for share.Reset(); ok && share.Next(); {
		if ref, _ := refs.GetRef(viewLabels(share.Labels()), share.Hash()); ref != 0 {
			e.counter.uncount(ref, e.counter.keyOf(share.Hash()))
		}
	}
	if err := app.Rollback(); err != nil {
		return errors.Join(errors.New("uncount"), err)
	}
	return nil
}
