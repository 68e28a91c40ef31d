package roster

import (
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
)

// MaxClockOffset is how far a node's clock may lie from the cluster's time: with more
// it takes no writes at its door, and does not lead where another can.
const MaxClockOffset = 30 * time.Second

// Clock is the cluster's time: this node's clock, corrected by its offset from
// the median of the members' clocks.
type Clock struct {
	Own      func() time.Time // this node's clock
	FSM      *consensus.FSM
	View     *View
	Contacts *Contacts
}

// Offset is this node's clock minus the median of the members' clocks.
func (c *Clock) Offset() time.Duration { return c.View.Offset() }

// Now is the cluster's time.
func (c *Clock) Now() time.Time { return c.Own().Add(-c.Offset()) }

// Compare takes the leader's offset anew from the clocks that it hears, and says
// whether most of the members agree. Until it has heard most of them it keeps to
// what the last leader said.
func (c *Clock) Compare() (agreed bool) {
	median, agreed := c.Contacts.MedianOffset(time.Now(), len(c.FSM.State().Members()))
	if agreed {
		c.View.SetOffset(-median)
	}
	return agreed
}

// IsWrong says whether this node's clock is too far off to lead.
func (c *Clock) IsWrong() bool { return c.Offset().Abs() > MaxClockOffset }

// IsSure says whether a leader may delete for good what has expired: its own clock is
// right, and so are most of the members'.
func (c *Clock) IsSure() bool { return c.Compare() && !c.IsWrong() }
