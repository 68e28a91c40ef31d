package leader

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/health"
)

// resignReason is a reason why a node should not be the leader, ordered by severity. A leader
// transfers leadership only to a node with no such reason or a less severe one, so that transfers
// do not cycle.
type resignReason int

const (
	tightDisk  resignReason = iota + 1 // the node is low on disk space but can keep leading for a long time
	leaving                            // the node is draining or being removed and may stop at any moment
	fullDisk                           // the node's disk is so full that it refuses changes
	cannotLead                         // the node's state or clock is wrong, or it is impaired; it is never chosen as a successor
)

// successorRequirements returns the strictest requirements for the next leader that some voter
// meets, or an error if no voter is better suited to lead than this node. A successor needs twice
// the free disk space at which it would resign itself, so that a disk near the threshold does not
// make leadership flap.
func successorRequirements(f *Facts, because resignReason, d *consensus.Disk, failed *failedTransfer) (successorWanted, error) {
	var err error
	for _, want := range []successorWanted{
		{staying: true, minFreeBytes: 2 * d.TightBytes},
		{staying: true, minFreeBytes: 2 * d.FullBytes},
		{minFreeBytes: 2 * d.FullBytes},
		{},
	}[:because] {
		if _, err = successor(f, want, failed); err == nil {
			return want, nil
		}
	}
	return successorWanted{}, err
}

// resign transfers leadership away from this node if a better candidate exists. A node that fails
// to take over is skipped for a while (see transferBackoff).
func (l *Term) resign(ctx context.Context, because resignReason, why string) error {
	want, err := successorRequirements(l.gather(), because, l.Disk, l.Transfers.failed.Load())
	if err != nil {
		l.Log.Debug("this node should resign as leader, but no other node can take over", "why", why, "err", err)
		return nil // stay the leader for now; the next round of tasks tries to resign again
	}
	if because != leaving {
		l.Log.Error("resigning as leader", "why", why)
	}
	return l.transfer(ctx, want)
}

func (l *Term) transfer(ctx context.Context, want successorWanted) error {
	ctx, cancel := context.WithTimeout(ctx, l.Timing.Wait)
	defer cancel()
	return l.Transfers.transfer(ctx, l.e, want)
}

// ResignIfDiskFull transfers leadership to a node with free disk space before this node's disk is
// full.
func (l *Term) ResignIfDiskFull(ctx context.Context) error {
	left := l.Disk.Left()
	if left >= l.Disk.TightBytes {
		return nil
	}
	because := tightDisk
	if left < l.Disk.FullBytes {
		because = fullDisk
	}
	return l.resign(ctx, because, "its disk is nearly full: "+consensus.Mebibytes(left)+" left")
}

// ResignIfClockWrong transfers leadership if this node's clock is wrong. The clock may jump again,
// and the cluster time is corrected only at the next heartbeat.
func (l *Term) ResignIfClockWrong(ctx context.Context) error {
	if !l.clock.Compare() || !l.clock.IsWrong() {
		return nil
	}
	return l.resign(ctx, cannotLead, fmt.Sprintf("its clock is %v off the median of the members' clocks", l.clock.Offset().Round(time.Second)))
}

// resignIfImpaired transfers leadership if this node has more broken links than its peers. A leader that is too
// impaired for a transfer abandons its term instead (package links).
func (l *Term) resignIfImpaired(ctx context.Context) error {
	f := l.gather()
	since, impaired := f.heard.Impaired[f.node]
	if !impaired || f.now.Sub(since) < f.timing.Fresh {
		return nil
	}
	why := health.Of(f.Healths(), f.node).GetImpaired()
	if why.GetCause() != health.CauseLink {
		return nil
	}
	return l.resign(ctx, cannotLead, "it "+why.GetReason())
}

// resignIfLeaving transfers leadership to a remaining voter if this node is draining or being
// removed.
func (l *Term) resignIfLeaving(ctx context.Context) error {
	f := l.gather()
	l.moves.leaving = isLeaving(f)
	if !f.leads || !l.moves.leaving {
		return nil
	}
	return l.resign(ctx, leaving, "it is draining or being removed") // until leadership is transferred, the removal's status shows that it is waiting for this
}
