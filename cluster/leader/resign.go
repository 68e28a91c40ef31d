package leader

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
)

// burden is why a node should not lead. A leader hands over only to a node with a lighter
// one, so that leadership comes to rest.
type burden int

const (
	tightDisk  burden = iota + 1 // its disk is nearly full, and it can lead for long
	leaving                      // it drains or is being removed: it may stop at any moment
	fullDisk                     // it refuses changes
	cannotLead                   // its state or its clock is wrong: it never gets leadership
)

// heir is what the next leader has to be: of the nodes with a lighter burden one with the
// lightest. It needs twice the room below which it would hand over itself, so that a disk
// near the mark does not move leadership to and fro. An error says that there is none.
func heir(f *Facts, because burden, d *consensus.Disk, failed *failedTransfer) (successorWanted, error) {
	var err error
	for _, want := range []successorWanted{
		{staying: true, room: 2 * d.TightBytes},
		{staying: true, room: 2 * d.FullBytes},
		{room: 2 * d.FullBytes},
		{},
	}[:because] {
		if _, err = successor(f, want, failed); err == nil {
			return want, nil
		}
	}
	return successorWanted{}, err
}

// resign hands leadership over because this node should not lead, as soon as there is a node
// that should rather. One that does not take over is not asked again for a while (unfit).
func (l *Term) resign(ctx context.Context, because burden, why string) error {
	want, err := heir(l.gather(), because, l.Disk, l.Transfers.failed.Load())
	if err != nil {
		l.Log.Debug("this node should not lead, and no other can", "why", why, "err", err)
		return nil // the next round looks again
	}
	if because != leaving {
		l.Log.Error("this node should not lead: it hands over", "why", why)
	}
	return l.transfer(ctx, want)
}

func (l *Term) transfer(ctx context.Context, want successorWanted) error {
	ctx, cancel := context.WithTimeout(ctx, l.Timing.Wait)
	defer cancel()
	return l.Transfers.transfer(ctx, l.e, want)
}

// ResignIfDiskFull hands over to a node with room, while this one still can.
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

// ResignIfClockWrong hands over if this node's clock is wrong: the clock may jump again,
// and the next correction comes with a heartbeat only.
func (l *Term) ResignIfClockWrong(ctx context.Context) error {
	if !l.clock.Compare() || !l.clock.IsWrong() {
		return nil
	}
	return l.resign(ctx, cannotLead, fmt.Sprintf("its clock is %v off the median of the members' clocks", l.clock.Offset().Round(time.Second)))
}

// resignIfLeaving hands over to a voter that stays, if this node drains or is being
// removed.
func (l *Term) resignIfLeaving(ctx context.Context) error {
	f := l.gather()
	l.moves.leaving = leaves(f)
	if !f.leads || !l.moves.leaving {
		return nil
	}
	return l.resign(ctx, leaving, "it drains or is being removed") // RemovalProgress says what a removal waits for
}
