package bucketwatch

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/api/reports"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ship/catalogue"
)

// addFaults adds the blocks that need an operator's attention.
func (s *summary) addFaults(st *state.State, c *catalogue.Catalogue) {
	if c.BadRecord != "" {
		s.BadRecord = reports.Excerpt(errors.New(c.BadRecord))
	}
	for _, id := range c.Damaged {
		if _, found := slices.BinarySearchFunc(c.Unreadable, id, ulid.ULID.Compare); found {
			count(&s.Unreadable, id.String())
		} else {
			count(&s.Damaged, id.String())
		}
	}
	for i := range c.Blocks {
		switch b := &c.Blocks[i]; {
		case b.Orphaned:
			count(&s.Orphaned, describe(b))
		case c.IsCopy(b.Mark.Author):
			count(&s.MarkedByCopy, describe(b))
		case c.IsCopy(b.Author) && !b.Marked && b.Replica == c.Cluster:
			count(&s.WrittenByCopy, describe(b))
		}
	}
	for _, tenant := range slices.Sorted(maps.Keys(c.Losses)) {
		for _, l := range c.Losses[tenant] {
			s.addLoss(st, c, &l)
		}
	}
}

func (s *summary) addLoss(st *state.State, c *catalogue.Catalogue, l *catalogue.Loss) {
	text := describe(&l.Block) + " is missing"
	if l.Damage != "" {
		text = describe(&l.Block) + " is damaged (" + l.Damage + ")"
		if slices.ContainsFunc(c.Of(l.Tenant), func(b catalogue.Block) bool { return b.Mark.Replacement == l.ID && b.Mark.Reason == catalogue.Merged }) {
			text += ", and its inputs return if you delete it"
		}
	}
	switch {
	case l.ExpiredMs != 0:
	case l.FinalMs == 0:
		count(&s.Restoring, text)
	case !l.IsAccepted(st.Cluster()):
		count(&s.Lost, text)
		s.LostMs = max(s.LostMs, l.FinalMs)
		if len(s.LostTenants) < largestTenants && !slices.Contains(s.LostTenants, l.Tenant) {
			s.LostTenants = append(s.LostTenants, l.Tenant)
		}
	}
}

func describe(b *catalogue.Block) string {
	return fmt.Sprintf("%s of tenant %s (%s to %s)", b.ID, b.Tenant, state.TimeText(b.MinTime), state.TimeText(b.MaxTime))
}

// Damaged returns ship.UploadReport.Damaged.
func (w *Watcher) Damaged() map[ulid.ULID]string {
	out := map[ulid.ULID]string{}
	for id, err := range w.Rechecks.Damaged() {
		out[id] = reports.Excerpt(err)
	}
	return out
}
