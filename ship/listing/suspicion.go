package listing

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
)

// CheckReads returns an error unless a monitored bucket returns an object with known content. A proxy may respond to
// all requests with 404 or with a page, which looks like a missing or damaged block, or like an empty listing.
// If m is nil, it checks nothing.
func CheckReads(ctx context.Context, m *ship.MonitoredBucket) error {
	if m == nil {
		return nil
	}
	text, err := bucket.Read(ctx, m.Unmonitored(), layout.IdentityPrefix+m.ID()+layout.MarkerSuffix)
	if err == nil && string(text) == layout.MarkerText { // this also works in a full bucket
		return nil
	}
	return m.Probe(ctx) // a lifecycle rule may have archived the marker
}

// ErrUnconfirmed indicates that a listing has new faults, and must be repeated with the same Audit.
var ErrUnconfirmed = errors.New("the listing has found faults that a second listing must confirm")

// confirmFaults returns an error unless a catalogue has no new faults, or is the second with new faults in a bucket that
// works. After an error, the bucket must be listed again.
func (n *Inventory) confirmFaults(ctx context.Context, c *catalogue.Catalogue) error {
	a := n.Audit
	if a == nil {
		return nil
	}
	former := cmp.Or(a.Former, &catalogue.Catalogue{})
	a.HasNewFaults = hasNewFaults(former, c)
	if !a.HasNewFaults {
		return nil
	}
	err := CheckReads(ctx, n.Monitor)
	if err == nil && a.repeated {
		return nil
	}
	if former.Labels == c.Labels { // a block whose meta.json has vanished is known only from its former entry
		for _, b := range former.Blocks {
			n.blocks[b.ID] = b
		}
	}
	if err != nil {
		return errors.Join(err, layout.ErrRelist)
	}
	a.repeated = true
	return ErrUnconfirmed
}

// hasNewFaults reports whether a catalogue causes an alarm that the former catalogue does not.
func hasNewFaults(former, c *catalogue.Catalogue) bool {
	known := map[ulid.ULID]bool{}
	for _, id := range faultyBlocks(former) {
		known[id] = true
	}
	isNew := func(id ulid.ULID) bool { return !known[id] }
	return (c.BadRecord != "" && former.BadRecord == "") || slices.ContainsFunc(faultyBlocks(c), isNew)
}

func faultyBlocks(c *catalogue.Catalogue) []ulid.ULID {
	ids := slices.Clone(c.Damaged)
	for _, losses := range c.Losses {
		for _, l := range losses {
			ids = append(ids, l.ID)
		}
	}
	for i := range c.Blocks {
		if c.Blocks[i].Orphaned {
			ids = append(ids, c.Blocks[i].ID)
		}
	}
	return ids
}
