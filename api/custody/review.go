package custody

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// reviewInterval is how often a node that stays looks whether the stores that it keeps would be
// better elsewhere.
const reviewInterval = 10 * time.Second

// review improves where the departed nodes' stores are that this node keeps. One that shares
// slots with another store here goes to a node where it shares fewer. Then those get a spare
// copy that need one. It ends after the first transfer, because each changes what is best. Before
// that it claims lost stores.
func (l *Evacuator) review(ctx context.Context, st *state.State, own *clusterpb.Store) error {
	if !st.Supports(state.SpareCopies) || !l.cfg.Current() || l.cfg.Now().Sub(l.reviewed) < reviewInterval {
		return nil
	}
	l.reviewed = l.cfg.Now()
	if err := l.claimLost(ctx, st, own); err != nil {
		return fmt.Errorf("lost store: %w", err)
	}
	self := ring.Store(own.GetNumber())
	var whole []*clusterpb.Store
	for _, kept := range st.StoresKeptBy(self) {
		if seal, _ := l.keptParts(st, kept, self); seal != nil && seal.LacksBefore() == 0 && st.Holder(ring.Store(kept.GetNumber())) == nil {
			whole = append(whole, kept)
		}
	}
	for _, improve := range []func(context.Context, *clusterpb.Store, ring.Store) (bool, error){l.moveToBetter, l.completeSpares} {
		for _, kept := range whole {
			changed, err := improve(ctx, kept, self)
			if err != nil {
				return fmt.Errorf("store %d of %s: %w", kept.GetNumber(), kept.GetNode(), err)
			}
			if changed {
				l.reviewed = time.Time{}
				return nil
			}
		}
	}
	return nil
}

// moveToBetter moves a store that this node keeps to a better custodian, if there is one.
func (l *Evacuator) moveToBetter(ctx context.Context, kept *clusterpb.Store, self ring.Store) (moved bool, err error) {
	st, of := l.cfg.State(), ring.Store(kept.GetNumber())
	besides := []uint32{uint32(self)}
	for _, c := range l.otherCopies(of, 0) {
		if c.LacksBefore == 0 {
			return false, nil // no failure takes this copy together with another
		}
		besides = append(besides, uint32(c.Node))
	}
	_, parts := l.keptParts(st, kept, self)
	since, _ := st.Custody(of, self)
	rooms := l.rooms(st, of, bytesOf(parts), besides)
	if health.CopiesOf(st, l.cfg.Health()).Better(of, health.Copy{Node: self, Custody: since}, rooms) == nil {
		return false, nil
	}
	if err := l.entrust(ctx, kept, parts, besides); err != nil {
		return false, err
	}
	return true, l.leaveCustodians(ctx, of, uint32(self))
}

// completeSpares gives a store that this node keeps a spare copy if it needs one, and otherwise
// dismisses custodians that were named and have received nothing.
func (l *Evacuator) completeSpares(ctx context.Context, kept *clusterpb.Store, self ring.Store) (changed bool, err error) {
	st, of := l.cfg.State(), ring.Store(kept.GetNumber())
	since, _ := st.Custody(of, self)
	has := append(l.otherCopies(of, 0), health.Copy{Node: self, Custody: since})
	if _, exposed := health.CopiesOf(st, l.cfg.Health()).Exposed(of, has); exposed {
		_, parts := l.keptParts(st, kept, self)
		return false, l.addSpare(ctx, kept, parts, has)
	}
	var idle []uint32
	for _, c := range kept.GetCustodians() {
		if !hasCopy(has, c) && l.answers(st.Holder(ring.Store(c))) {
			idle = append(idle, c)
		}
	}
	if len(idle) == 0 {
		return false, nil
	}
	return true, l.leaveCustodians(ctx, of, idle...)
}
