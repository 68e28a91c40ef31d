package custody

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// entrust gives all blocks of a store to a custodian, and a spare copy to another one if needed.
// Neither is one of the nodes besides.
func (l *Evacuator) entrust(ctx context.Context, of *clusterpb.Store, parts []tenantBlocks, besides []uint32) error {
	to, err := l.sendTo(ctx, of, parts, bytesOf(parts), besides)
	if err != nil {
		return err
	}
	others := l.otherCopies(ring.Store(of.GetNumber()), to.Node)
	return l.addSpare(ctx, of, parts, append(others, to))
}

// otherCopies are the custodians that answer for a store and stay, without this node and
// another one.
func (l *Evacuator) otherCopies(of, without ring.Store) []health.Copy {
	st := l.cfg.State()
	return slices.DeleteFunc(health.Answering(st, of, l.cfg.Health()), func(c health.Copy) bool {
		m := st.Holder(c.Node)
		return c.Node == without || m.GetName() == l.cfg.Node || m.GetState() != clusterpb.MemberState_ACTIVE
	})
}

// addSpare gives a second custodian what a store has of the times whose answers would be
// incomplete if one node failed. has are the copies of the store. Without a node that has twice
// the room there is no spare: the disks are for new samples first.
func (l *Evacuator) addSpare(ctx context.Context, of *clusterpb.Store, parts []tenantBlocks, has []health.Copy) error {
	st := l.cfg.State()
	if !st.Supports(state.SpareCopies) {
		return nil
	}
	from, exposed := health.CopiesOf(st, l.cfg.Health()).Exposed(ring.Store(of.GetNumber()), has)
	if !exposed {
		return nil
	}
	besides := []uint32{st.Member(l.cfg.Node).GetStore()}
	for _, c := range has {
		if c.LacksBefore == 0 {
			besides = append(besides, uint32(c.Node))
		} else {
			from = min(from, c.LacksBefore) // the spare that there is gets more
		}
	}
	newer := newerThan(parts, from)
	_, err := l.sendTo(ctx, of, newer, 2*bytesOf(newer), besides)
	if errors.As(err, new(noRoomError)) {
		return nil
	}
	return err
}

// newerThan leaves out the blocks that end before that time, Unix milliseconds, and reports the
// time up to the last of them as a gap.
func newerThan(parts []tenantBlocks, from int64) []tenantBlocks {
	out := make([]tenantBlocks, 0, len(parts))
	for _, p := range parts {
		older := int64(0)
		blocks := slices.DeleteFunc(slices.Clone(p.blocks), func(b blockdir.Block) bool {
			if b.MaxTime > from {
				return false
			}
			older = max(older, b.MaxTime)
			return true
		})
		if older > 0 {
			p.gaps = tsdb.AddGap(p.gaps, tsdb.Interval{Maxt: older})
		}
		p.blocks = blocks
		out = append(out, p)
	}
	return out
}

// keptParts returns what this node keeps of a departed node's store; nil if it has not received
// all of it. Who keeps a lost store instead of this node fetches what is missing itself.
func (l *Evacuator) keptParts(st *state.State, kept *clusterpb.Store, own ring.Store) (*adopted.Seal, []tenantBlocks) {
	var id adopted.StoreID
	copy(id[:], kept.GetId())
	since, _ := st.Custody(ring.Store(kept.GetNumber()), own)
	seal := l.cfg.Adopted.Sealed(id)
	if seal == nil || seal.Custody != since || len(seal.Fetching) > 0 {
		return nil, nil
	}
	var parts []tenantBlocks
	for _, t := range seal.Tenants {
		key := tsdb.Key{Tenant: t.Tenant, Incarnation: t.Incarnation}
		parts = append(parts, tenantBlocks{key, l.cfg.Adopted.Blocks(id, key), l.cfg.Adopted.Status(id, key).Gaps})
	}
	return seal, parts
}

// handOver moves what this node keeps of a departed node's store to another custodian, and
// then removes this node from the store's custodians.
func (l *Evacuator) handOver(ctx context.Context, kept, own *clusterpb.Store) error {
	st := l.cfg.State()
	of, self := ring.Store(kept.GetNumber()), ring.Store(own.GetNumber())
	seal, parts := l.keptParts(st, kept, self)
	switch {
	case seal != nil && (!kept.GetInBucket() || !st.Member(l.cfg.Node).GetDeparture().GetBucketIsEnough()):
		if err := l.replaceCopy(ctx, kept, own, seal, parts); err != nil {
			return err
		}
	case seal == nil && kept.GetLost() == 0 && st.Holder(of) == nil && len(kept.GetCustodians()) < 2 && !kept.GetInBucket():
		return fmt.Errorf("store %d of %s: this node does not have all of its blocks, and no other node keeps them: restore them from a backup, or use --force", kept.GetNumber(), kept.GetNode())
	case seal == nil && l.mayHaveLastPart(st, kept, self):
		return fmt.Errorf("store %d of %s: this node has fetched a part of it from a node that may be lost now: cancel the removal until it has fetched the rest, or use --force", kept.GetNumber(), kept.GetNode())
	}
	return l.leaveCustodians(ctx, of, own.GetNumber())
}

// mayHaveLastPart says whether this node has fetched blocks of a lost store, and another store was lost
// since it began. The next custodian may find nobody to fetch them from.
func (l *Evacuator) mayHaveLastPart(st *state.State, kept *clusterpb.Store, own ring.Store) bool {
	id := adopted.StoreID(kept.GetId())
	since, _ := st.Custody(ring.Store(kept.GetNumber()), own)
	seal := l.cfg.Adopted.Sealed(id)
	return seal != nil && seal.Custody == since && len(kept.GetCustodians()) == 1 &&
		slices.ContainsFunc(st.Stores(), func(s *clusterpb.Store) bool { return s.GetLost() > since }) &&
		slices.ContainsFunc(l.cfg.Adopted.Keys(id), func(key tsdb.Key) bool { return len(l.cfg.Adopted.Blocks(id, key)) > 0 })
}

// leaveCustodians removes nodes from the custodians of a store.
func (l *Evacuator) leaveCustodians(ctx context.Context, of ring.Store, nodes ...uint32) error {
	st := l.cfg.State()
	now := st.Store(of)
	left := slices.DeleteFunc(slices.Clone(now.GetCustodians()), func(c uint32) bool { return slices.Contains(nodes, c) })
	return setCustodians(ctx, l.cfg.Propose, st, now, left)
}

// replaceCopy gives another node the copy that this node has of a departed node's store, unless
// the copies of others are enough.
func (l *Evacuator) replaceCopy(ctx context.Context, kept, own *clusterpb.Store, seal *adopted.Seal, parts []tenantBlocks) error {
	st, of := l.cfg.State(), ring.Store(kept.GetNumber())
	others := l.otherCopies(of, 0)
	complete, err := l.hasWhole(st, others)
	if err != nil {
		return err
	}
	if complete {
		if _, exposed := health.CopiesOf(st, l.cfg.Health()).Exposed(of, others); !exposed {
			return nil
		}
	}
	besides := []uint32{own.GetNumber()}
	for _, c := range others {
		besides = append(besides, uint32(c.Node))
	}
	if seal.LacksBefore() > 0 {
		_, err = l.sendTo(ctx, kept, parts, bytesOf(parts), append(besides, l.awayCustodians(st, kept)...))
	} else {
		err = l.entrust(ctx, kept, parts, besides)
	}
	switch {
	case !errors.As(err, new(noRoomError)):
		return err
	case complete:
		return nil
	case len(others) > 0 && seal.LacksBefore() == 0: // the spare becomes the whole
		return l.entrust(ctx, kept, parts, besides[:1])
	}
	return err
}

// hasWhole says whether one of the copies has everything and can be read. It waits a while for a
// silent node that has such a copy.
func (l *Evacuator) hasWhole(st *state.State, copies []health.Copy) (bool, error) {
	var err error
	for _, c := range copies {
		switch m := st.Holder(c.Node); {
		case c.LacksBefore != 0 || c.Lossy:
		case l.answers(m):
			return true, nil
		case l.stillWaitingFor(uint32(c.Node)):
			err = l.silentError(m)
		}
	}
	return false, err
}

// awayCustodians are the custodians of a store that leave, or have been silent for too long. They
// may have what a spare copy lacks, so its node does not replace them.
func (l *Evacuator) awayCustodians(st *state.State, of *clusterpb.Store) []uint32 {
	return slices.DeleteFunc(slices.Clone(of.GetCustodians()), func(c uint32) bool {
		m := st.Holder(ring.Store(c))
		return m.GetState() == clusterpb.MemberState_ACTIVE && (l.answers(m) || l.stillWaitingFor(c))
	})
}
