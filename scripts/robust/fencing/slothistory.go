package fencing

import (
	"context"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

const lookPace = 150 * time.Millisecond

// look reads the current slot table from one node and records it for the final checks.
// It also records which revision of the cluster state each healthy node has applied.
func (a *scenarioRun) look(ctx context.Context) (testbed.Table, error) {
	a.mu.Lock()
	n := a.observer
	a.mu.Unlock()
	began := time.Now()
	t, err := testbed.TableOf(ctx, n)
	if err != nil {
		return t, err
	}
	ended := time.Now()
	a.mu.Lock()
	noted := a.readers != nil && n == a.observer
	if noted {
		a.slotHistory.note(a.watched, t, began, ended)
	}
	a.mu.Unlock()
	if !noted {
		return t, nil
	}
	for _, n := range a.first {
		if !a.Undisturbed(n.Name) {
			continue
		}
		if revision, err := revisionOf(ctx, n); err == nil {
			a.mu.Lock()
			a.slotHistory.heard(n.Name, revision, time.Now())
			a.mu.Unlock()
		}
	}
	return t, nil
}

func (a *scenarioRun) observeFrom(n *fleet.Node) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.observer = n
}

// revisionOf returns the revision that a node has applied.
func revisionOf(ctx context.Context, n *fleet.Node) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second) // The node may be frozen during the request.
	defer cancel()
	var settings struct{}
	return n.AdminGet(ctx, "/api/v1/settings?consistency=local", &settings)
}

// slotPeriod is a period in which a slot's replicas did not change.
type slotPeriod struct {
	changed  uint64
	replicas []string
	// settled is the time at which the test first saw all of the slot's earlier epochs
	// closed, or zero if it never did.
	settled time.Time
	// last is the latest time at which the test saw the slot with these replicas.
	last time.Time
	// heard holds, by node name, when the test first saw that the node knew the slot's new
	// replicas. Some nodes learn of a change slightly later than the nodes that close the previous
	// epoch.
	heard map[string]time.Time
}

// slotHistory holds, for each slot under test, its successive replica sets and when they were
// observed.
type slotHistory map[int][]slotPeriod

// note records the replicas in a slot table that was read during the given time
// interval.
func (c slotHistory) note(watched []int, t testbed.Table, began, ended time.Time) {
	for _, n := range watched {
		s := t.Slots[n]
		all := c[n]
		if len(all) > 0 && all[len(all)-1].changed > s.Changed {
			continue // Ignore an outdated slot table from a lagging node.
		}
		if len(all) == 0 || all[len(all)-1].changed < s.Changed {
			all = append(all, slotPeriod{changed: s.Changed, replicas: s.Replicas, heard: map[string]time.Time{}})
		}
		now := &all[len(all)-1]
		if s.OpenEpochs == 0 && now.settled.IsZero() {
			now.settled = ended
		}
		now.last = began
		c[n] = all
	}
}

// heard records that a node has applied a revision of the cluster state, and thus knows
// of all slot moves up to that revision.
func (c slotHistory) heard(node string, revision uint64, now time.Time) {
	for _, all := range c {
		if t := all[len(all)-1]; revision >= t.changed && t.heard[node].IsZero() {
			t.heard[node] = now
		}
	}
}

// during returns the slot's replica set if it is known to have been stable throughout
// the given interval, with all earlier epochs closed. Otherwise it returns nil.
func (c slotHistory) during(slot int, begin, end time.Time) *slotPeriod {
	for i := range c[slot] {
		t := &c[slot][i]
		if !t.settled.IsZero() && t.settled.Before(begin) && end.Before(t.last) {
			return t
		}
	}
	return nil
}
