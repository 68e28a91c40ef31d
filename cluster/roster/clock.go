package roster

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// MaxClockOffset is how far a node's clock may differ from the cluster time. Beyond it, the node
// refuses writes from clients and gives up leadership if another node can lead.
const MaxClockOffset = 30 * time.Second

// Clock tracks the cluster time: the median of the members' clocks. Each heartbeat sets it, and
// between heartbeats it advances with the monotonic clock, so a jump of this node's wall clock does
// not affect it.
//
// All clocks can be wrong together, and a single-node cluster has only one clock. Clock therefore
// also tracks a settled time, which follows a jump (step) of the cluster time only after the step
// has persisted for Timing.ClockStep. The settled time is saved to disk, because a machine may boot
// with a wrong clock.
type Clock struct {
	Own      func() time.Time // this node's wall clock
	FSM      *consensus.FSM
	Voters   func() int
	Contacts *Contacts
	Timing   timing.Timing

	mu       sync.Mutex
	last     clockReading  // latest reading of the cluster time
	offset   time.Duration // this node's wall clock minus the cluster time, as of the latest reading
	agreed   bool          // whether a majority of the members' clocks were close to the latest reading
	revision uint64        // revision in the leader's latest heartbeat response
	settled  clockReading  // cluster time without recent, still untrusted jumps; zero until the members' clocks have agreed once
	step     time.Duration // size of a recent, still untrusted jump of the cluster time; 0 if there is none
	stepAt   time.Time     // when the current clock jump was first seen
}

// clockReading is a cluster time together with the monotonic clock time at which it was valid.
type clockReading struct{ time, at time.Time }

func (r clockReading) advanced(now time.Time) time.Time { return r.time.Add(now.Sub(r.at)) }

// Now returns the cluster time. Before the first heartbeat it is this node's clock.
func (c *Clock) Now() time.Time {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last.at.IsZero() || now.Sub(c.last.at) > c.Timing.ClockStep { // without a recent heartbeat, use the wall clock, because the monotonic clock stops while a machine sleeps
		return c.Own().Add(-c.offset).Round(0)
	}
	return c.last.advanced(now)
}

// Offset returns this node's wall clock minus the cluster time.
func (c *Clock) Offset() time.Duration { return c.Own().Sub(c.Now()).Round(time.Millisecond) }

// Earliest returns a lower bound of the true current time: the cluster time minus any recent
// forward jump, which could be a clock error. It returns the zero time if the cluster time is
// unknown.
func (c *Clock) Earliest() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.settled.at.IsZero() {
		return time.Time{}
	}
	return c.earliest(time.Now())
}

func (c *Clock) earliest(now time.Time) time.Time { return c.settled.advanced(now).Add(min(c.step, 0)) }

// Step returns how far the cluster time has recently jumped. It returns 0 if there was no jump, or
// if the jump has persisted long enough to be trusted.
func (c *Clock) Step() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.step
}

// DeletionTime returns the time to use for deleting expired data. It returns the zero time, at
// which nothing has expired, unless a leader has recently confirmed the cluster time and this node
// has caught up with that leader's revision.
func (c *Clock) DeletionTime() time.Time {
	applied, now := c.FSM.Applied(), time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.agreed || now.Sub(c.last.at) > c.Timing.Fresh || applied < c.revision {
		return time.Time{}
	}
	return c.earliest(now)
}

// Hear sets the cluster time from the leader's heartbeat response, which arrived at now.
func (c *Clock) Hear(r *clusterpb.HeartbeatResponse, now time.Time, roundTrip time.Duration) {
	c.set(clockReading{time.UnixMilli(r.GetClockMs() + r.GetMedianOffsetMs()).Add(roundTrip / 2), now}, !r.GetClockInDoubt(), r.GetRevision())
}

// Tell adds the leader's cluster time to its heartbeat response.
func (c *Clock) Tell(r *clusterpb.HeartbeatResponse) {
	r.ClockMs = c.Own().UnixMilli()
	r.MedianOffsetMs = c.Now().UnixMilli() - r.GetClockMs()
	r.ClockInDoubt = c.DeletionTime().IsZero()
}

// Compare recomputes the cluster time on the leader from the members' reported clocks, and reports
// whether a majority of them agree. If they do not, the previous cluster time is kept.
func (c *Clock) Compare() (agreed bool) {
	now := time.Now()
	median, agreed := c.Contacts.MedianOffset(now, c.Voters())
	if agreed {
		c.set(clockReading{now.Round(0).Add(median), now}, true, 0)
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.agreed = false
	return false
}

func (c *Clock) set(r clockReading, agreed bool, revision uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.last, c.offset, c.agreed, c.revision = r, c.Own().Sub(r.advanced(time.Now())), agreed, revision
	if !agreed {
		return
	}
	if step := r.time.Sub(c.settled.advanced(r.at)); !c.settled.at.IsZero() && step.Abs() > MaxClockOffset {
		if c.step == 0 || (step-c.step).Abs() > MaxClockOffset {
			c.step, c.stepAt = step, r.at
		}
		if r.at.Sub(c.stepAt) < min(step.Abs(), c.Timing.ClockStep) {
			return
		}
	}
	c.settled, c.step = r, 0
}

// IsWrong reports whether this node's clock is too far from the cluster time for the node to lead.
func (c *Clock) IsWrong() bool { return c.Offset().Abs() > MaxClockOffset }

// IsSure reports whether the leader may permanently delete expired data: its own clock and most
// members' clocks agree, and they have not recently jumped forward.
func (c *Clock) IsSure() bool { return c.Compare() && !c.IsWrong() && c.Step() <= 0 }

// savedClock is the on-disk format of a Clock.
type savedClock struct {
	SettledMs int64 `json:"settled_ms"`
}

// Load reads the last trusted cluster time that the previous process saved. The node's downtime
// then counts as a forward jump of the clock.
func (c *Clock) Load(path string, log *slog.Logger) {
	var saved savedClock
	if err := durable.ReadJSON(path, &saved); err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the saved cluster time", "err", err)
	}
	if saved.SettledMs > 0 {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.settled = clockReading{time.UnixMilli(saved.SettledMs), time.Now()}
	}
}

// SaveRegularly saves the last trusted cluster time to disk until ctx is done, often enough that a
// quick restart does not count as a clock jump.
func (c *Clock) SaveRegularly(ctx context.Context, path string, log *slog.Logger) {
	var saved time.Time
	timing.Every(ctx, c.Timing.Report, func() {
		c.mu.Lock()
		settled := c.settled
		c.mu.Unlock()
		if t := settled.advanced(time.Now()); !settled.at.IsZero() && t.Sub(saved).Abs() >= MaxClockOffset/2 {
			saved = t
			if err := durable.WriteJSON(path, savedClock{t.UnixMilli()}); err != nil {
				log.Debug("cannot save the cluster time", "err", err)
			}
		}
	})
}
