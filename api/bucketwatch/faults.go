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
	isTrusted := func(b *catalogue.Block) bool { return b.IsLive() && !c.IsCopy(b.Author) }
	for i := range c.Blocks {
		switch b := &c.Blocks[i]; {
		case b.Orphaned:
			count(&s.Orphaned, describeMarked(b))
		case c.IsCopy(b.Mark.Author):
			count(&s.MarkedByCopy, describeMarked(b))
		case c.IsCopy(b.Author) && !b.Marked && b.Replica == c.Cluster && hasInputs(c, b, isTrusted):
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
		isInput := func(b *catalogue.Block) bool { return b.Mark.Replacement == l.ID && b.Mark.Reason == catalogue.Merged }
		if hasInputs(c, &l.Block, isInput) {
			text += ", and its inputs return if you delete it"
		}
	}
	switch {
	case l.ExpiredMs != 0, l.IsWithdrawn(st.Cluster()):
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

// hasInputs reports whether the undamaged blocks that match keep have exactly the sources of a block. Only then may the
// status advise removing it.
func hasInputs(c *catalogue.Catalogue, out *catalogue.Block, keep func(*catalogue.Block) bool) bool {
	var digest uint64
	blocks := c.Of(out.Tenant)
	for i := range blocks {
		b := &blocks[i]
		inTime := out.MinTime <= b.MinTime && b.MaxTime <= out.MaxTime
		inSources := out.FirstMs <= b.FirstMs && b.LastMs <= out.LastMs
		if !inTime || !inSources || b.Stream != out.Stream || b.Resolution > 0 || !keep(b) {
			continue
		}
		if !slices.ContainsFunc(c.LossesOf(b.Tenant), func(l catalogue.Loss) bool { return l.ID == b.ID }) {
			digest += b.Digest
		}
	}
	return digest != 0 && digest == out.Digest
}

func describe(b *catalogue.Block) string {
	return fmt.Sprintf("%s of tenant %s (%s to %s)", b.ID, b.Tenant, state.TimeText(b.MinTime), state.TimeText(b.MaxTime))
}

func describeMarked(b *catalogue.Block) string {
	if !b.MarkDenied {
		return describe(b)
	}
	return describe(b) + ", whose marks the nodes withdraw once they have the permission to delete (s3:DeleteObject) */deletion-mark.json and */no-compact-mark.json"
}

// Damaged returns ship.UploadReport.Damaged.
func (w *Watcher) Damaged() map[ulid.ULID]string {
	out := map[ulid.ULID]string{}
	for id, err := range w.Rechecks.Damaged() {
		out[id] = reports.Excerpt(err)
	}
	return out
}
