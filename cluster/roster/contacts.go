package roster

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Contact holds the latest report that a member sent to this node.
type Contact struct {
	Report *clusterpb.Report
	Heard  time.Time
	// Since is the start of the period, ending at Heard, in which the member has been continuously
	// live and unimpaired.
	Since time.Time
	// Offset is the member's clock minus this node's clock.
	Offset time.Duration
}

// Table is a snapshot of the members' latest reports to this node.
type Table struct {
	// Fresh is how long a member counts as live after its last report.
	Fresh  time.Duration
	ByNode map[string]Contact
	// Began is when the table was last cleared, which is when this node became the leader.
	Began time.Time
	// Impaired holds the start of each impaired member's impairment. The map is replaced, not modified.
	Impaired map[string]time.Time
}

// Put records a member's heartbeat report, given its arrival time on the monotonic clock and on
// this node's wall clock. It reports whether the member is new, or has changed the revision that it
// has applied or uses for writes.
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

// Silent reports whether the member is not live although this leader has been in office long enough
// to have received a report from it.
func (h *Table) Silent(m *clusterpb.Member, now time.Time) bool {
	if h.Live(m, now) {
		return false
	}
	return now.Sub(h.Began) >= 2*h.Fresh
}

// Of returns the latest heartbeat from a member, ignoring heartbeats from an earlier member with
// the same name.
func (h *Table) Of(m *clusterpb.Member) (Contact, bool) {
	c, ok := h.ByNode[m.GetName()]
	return c, ok && c.Report.GetIncarnation() == m.GetIncarnation()
}

// Heard returns the time of a member's last report, or the start of this leadership if it has sent
// none.
func (h *Table) Heard(m *clusterpb.Member) time.Time {
	if c, ok := h.Of(m); ok {
		return c.Heard
	}
	return h.Began
}

// OfStore returns the last contact with a member, provided that it reported the store with the
// given ID.
func (h *Table) OfStore(m *clusterpb.Member, id []byte) (Contact, bool) {
	c, ok := h.Of(m)
	return c, ok && bytes.Equal(c.Report.GetStoreId(), id)
}

// Live reports whether the member has sent a report within the Fresh interval.
func (h *Table) Live(m *clusterpb.Member, now time.Time) bool {
	c, ok := h.Of(m)
	return ok && now.Sub(c.Heard) <= h.Fresh
}

// IsImpaired reports whether the member runs, but counts as failed.
func (h *Table) IsImpaired(m *clusterpb.Member) bool {
	_, impaired := h.Impaired[m.GetName()]
	return impaired
}

// Works reports whether the member is live and not impaired.
func (h *Table) Works(m *clusterpb.Member, now time.Time) bool {
	return h.Live(m, now) && !h.IsImpaired(m)
}

// Worked is like Heard, but ignores the reports of a member while it is impaired.
func (h *Table) Worked(m *clusterpb.Member) time.Time {
	heard := h.Heard(m)
	if since, impaired := h.Impaired[m.GetName()]; impaired && since.Before(heard) {
		return since
	}
	return heard
}

// Contacts collects the reports that members send to this node. The leader bases its decisions on
// them; they never enter the Raft log.
type Contacts struct {
	mu      sync.Mutex
	table   Table
	changed chan struct{} // closed and replaced whenever a report arrives
}

// NewContacts returns an empty Contacts. A member counts as live for the duration fresh after each
// report.
func NewContacts(fresh time.Duration) *Contacts {
	return &Contacts{table: Table{Fresh: fresh, ByNode: map[string]Contact{}}, changed: make(chan struct{})}
}

// Put records a report, like Table.Put.
func (h *Contacts) Put(r *clusterpb.Report, now, clock time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	close(h.changed)
	h.changed = make(chan struct{})
	return h.table.Put(r, now, clock)
}

// SetImpaired records which members the leader has marked as impaired.
func (h *Contacts) SetImpaired(healths []*clusterpb.Health, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	impaired := map[string]time.Time{}
	for _, member := range healths {
		if member.GetImpaired() == nil {
			continue
		}
		name := member.GetReport().GetNode()
		impaired[name] = cmp.Or(h.table.Impaired[name], now)
		if c, ok := h.table.ByNode[name]; ok {
			c.Since = now
			h.table.ByNode[name] = c
		}
	}
	h.table.Impaired = impaired
}

// Copy returns an immutable snapshot of the current reports.
func (h *Contacts) Copy() *Table {
	h.mu.Lock()
	defer h.mu.Unlock()
	return &Table{Fresh: h.table.Fresh, ByNode: maps.Clone(h.table.ByNode), Began: h.table.Began, Impaired: h.table.Impaired}
}

// Forget drops all reports, because a new leader trusts only reports that it receives itself.
func (h *Contacts) Forget() {
	h.mu.Lock()
	defer h.mu.Unlock()
	clear(h.table.ByNode)
	h.table.Impaired = nil
	h.table.Began = time.Now()
}

// MedianOffset returns the median of the live members' clocks minus now. agreed is true if the
// clocks close to the median are a majority of the live members and number at least a majority of
// the voters. Two clocks that differ never agree, because either could be wrong.
func (h *Contacts) MedianOffset(now time.Time, voters int) (median time.Duration, agreed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	var offsets []time.Duration
	for _, c := range h.table.ByNode {
		if now.Sub(c.Heard) <= h.table.Fresh {
			// c.Offset is not used, because this node's clock may have jumped since the report.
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

// WaitApplied waits until all working members in the list have applied rev. It returns the names of
// the members that have applied it and of the members that have not.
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
				waiting = waiting || (h.table.Works(m, now) && c.Report.GetGuards().GetHalted() == "")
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
