package roster

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Contact is what a member has last reported to this node.
type Contact struct {
	Report *clusterpb.Report
	Heard  time.Time
	// Since is when it was first heard, without a break up to Heard.
	Since time.Time
	// Offset is its clock minus this node's.
	Offset time.Duration
}

// Table is what the members had reported to this node at one moment.
type Table struct {
	// Fresh is how long a member counts as live after it was heard.
	Fresh  time.Duration
	ByNode map[string]Contact
	// Began is when it was last empty: the beginning of this leadership.
	Began time.Time
}

// Put keeps a report that came at now, when this node's clock showed clock. It says
// whether the report has a newer revision than the one before it.
func (h *Table) Put(r *clusterpb.Report, now, clock time.Time) bool {
	c, known := h.ByNode[r.GetNode()]
	news := !known || c.Report.GetApplied() != r.GetApplied() || c.Report.GetAnnounced() != r.GetAnnounced()
	if !known || now.Sub(c.Heard) > h.Fresh || c.Report.GetIncarnation() != r.GetIncarnation() ||
		!bytes.Equal(c.Report.GetStoreId(), r.GetStoreId()) {
		c.Since = now
	}
	c.Report, c.Heard = r, now
	c.Offset = time.UnixMilli(r.GetClockMs()).Sub(clock.Round(0))
	h.ByNode[r.GetNode()] = c
	return news
}

// Silent says whether the member has not been heard for a while, though this leader has
// listened for long enough: one that has just begun has heard nobody yet.
func (h *Table) Silent(m *clusterpb.Member, now time.Time) bool {
	if h.Live(m, now) {
		return false
	}
	return now.Sub(h.Began) >= 2*h.Fresh
}

// Of is the last contact with a member in its present incarnation.
func (h *Table) Of(m *clusterpb.Member) (Contact, bool) {
	c, ok := h.ByNode[m.GetName()]
	return c, ok && c.Report.GetIncarnation() == m.GetIncarnation()
}

// Heard is when a member was last heard; without a report, since when this leader has listened.
func (h *Table) Heard(m *clusterpb.Member) time.Time {
	if c, ok := h.Of(m); ok {
		return c.Heard
	}
	return h.Began
}

// OfStore is the last contact with a member, if it has this store.
func (h *Table) OfStore(m *clusterpb.Member, id []byte) (Contact, bool) {
	c, ok := h.Of(m)
	return c, ok && bytes.Equal(c.Report.GetStoreId(), id)
}

// Live says whether the member was heard a moment ago.
func (h *Table) Live(m *clusterpb.Member, now time.Time) bool {
	c, ok := h.Of(m)
	return ok && now.Sub(c.Heard) <= h.Fresh
}

// Contacts is what the members report to this node. The leader decides by it; it never
// enters the log.
type Contacts struct {
	mu      sync.Mutex
	table   Table
	changed chan struct{} // closed and replaced by each report
}

// NewContacts has heard nobody. A member counts as live for fresh after it was heard.
func NewContacts(fresh time.Duration) *Contacts {
	return &Contacts{table: Table{Fresh: fresh, ByNode: map[string]Contact{}}, changed: make(chan struct{})}
}

// Put keeps a report, as Table.Put does.
func (h *Contacts) Put(r *clusterpb.Report, now, clock time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	close(h.changed)
	h.changed = make(chan struct{})
	return h.table.Put(r, now, clock)
}

// Copy is what is known now. It does not change any more.
func (h *Contacts) Copy() *Table {
	h.mu.Lock()
	defer h.mu.Unlock()
	return &Table{Fresh: h.table.Fresh, ByNode: maps.Clone(h.table.ByNode), Began: h.table.Began}
}

// Forget drops all reports: a new leader believes only what it hears itself.
func (h *Contacts) Forget() {
	h.mu.Lock()
	defer h.mu.Unlock()
	clear(h.table.ByNode)
	h.table.Began = time.Now()
}

// MedianOffset is the median of the live members' clocks minus now. It is agreed if most of
// these clocks are near it, and at least as many as a majority of the voters: of two clocks
// that differ nobody knows which is right.
func (h *Contacts) MedianOffset(now time.Time, voters int) (median time.Duration, agreed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var offsets []time.Duration
	for _, c := range h.table.ByNode {
		if now.Sub(c.Heard) <= h.table.Fresh {
			// Not c.Offset: this node's clock may have jumped since the report.
			offsets = append(offsets, time.UnixMilli(c.Report.GetClockMs()).Add(now.Sub(c.Heard)).Sub(now.Round(0)))
		}
	}
	if len(offsets) == 0 {
		return 0, false
	}
	slices.Sort(offsets)
	median = offsets[len(offsets)/2]
	near := 0
	for _, o := range offsets {
		if (o - median).Abs() <= MaxClockOffset {
			near++
		}
	}
	return median, near > max(len(offsets), voters)/2
}

// WaitApplied waits until the live ones of members have applied rev. It returns the names
// of those that have and of those that have not.
func (h *Contacts) WaitApplied(ctx context.Context, rev uint64, members []*clusterpb.Member) (applied, pending []string) {
	for {
		h.mu.Lock()
		changed := h.changed
		applied, pending = nil, nil
		waiting := false
		now := time.Now()
		for _, m := range members {
			c, ok := h.table.Of(m)
			switch {
			case ok && c.Report.GetApplied() >= rev:
				applied = append(applied, m.GetName())
			default:
				pending = append(pending, m.GetName())
				waiting = waiting || h.table.Live(m, now) && c.Report.GetGuards().GetHalted() == ""
			}
		}
		h.mu.Unlock()
		if !waiting {
			return applied, pending
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return applied, pending
		}
	}
}
