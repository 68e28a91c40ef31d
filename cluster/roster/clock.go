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

// MaxClockOffset is how far a node's clock may lie from the cluster's time: with more
// it takes no writes at its door, and does not lead where another can.
const MaxClockOffset = 30 * time.Second

// Clock keeps the cluster time: the median of the members' clocks. Each heartbeat sets it,
// and between heartbeats it advances by the monotonic clock, so a step of this node's wall
// clock does not move it.
//
// All clocks can be wrong together, and a cluster of one node has no second clock. So Clock also
// keeps a settled time, which follows a step of the cluster time only after the step has lasted
// for Timing.ClockStep. That time is saved, because a machine may boot with a wrong clock.
type Clock struct {
	Own      func() time.Time // this node's wall clock
	FSM      *consensus.FSM
	Voters   func() int
	Contacts *Contacts
	Timing   timing.Timing

	mu       sync.Mutex
	last     reading       // the newest cluster time
	offset   time.Duration // Own minus the cluster time, at last.at
	agreed   bool          // a majority of the clocks were near last
	revision uint64        // of the leader that reported last
	settled  reading       // zero until the members have agreed once
	step     time.Duration // the cluster time minus the settled time; 0: they are the same
	stepAt   time.Time     // when that step was first seen
}

// reading is a cluster time, and the moment on the monotonic clock at which it was valid.
type reading struct{ time, at time.Time }

func (r reading) advanced(now time.Time) time.Time { return r.time.Add(now.Sub(r.at)) }

// Now returns the cluster time. Before the first heartbeat it is this node's clock.
func (c *Clock) Now() time.Time {
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last.at.IsZero() || now.Sub(c.last.at) > c.Timing.ClockStep { // the monotonic clock stops while a machine sleeps
		return c.Own().Add(-c.offset).Round(0)
	}
	return c.last.advanced(now)
}

// Offset is this node's clock minus the cluster time.
func (c *Clock) Offset() time.Duration { return c.Own().Sub(c.Now()).Round(time.Millisecond) }

// Earliest returns a time that has certainly passed. It is the cluster time unless that has
// recently jumped forward, and the zero time if it is unknown.
func (c *Clock) Earliest() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.settled.at.IsZero() {
		return time.Time{}
	}
	return c.earliest(time.Now())
}

func (c *Clock) earliest(now time.Time) time.Time { return c.settled.advanced(now).Add(min(c.step, 0)) }

// Step returns how far the cluster time has recently jumped; 0 if it has not, or if the step has
// lasted long enough to be believed.
func (c *Clock) Step() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.step
}

// DeletionTime returns the time by which expired data may be deleted. It is the zero time,
// at which nothing has expired, unless a leader has just confirmed the cluster time and this
// node has that leader's control state.
func (c *Clock) DeletionTime() time.Time {
	applied, now := c.FSM.Applied(), time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.agreed || now.Sub(c.last.at) > c.Timing.Fresh || applied < c.revision {
		return time.Time{}
	}
	return c.earliest(now)
}

// Hear takes the cluster time from the leader's response to a heartbeat, which arrived at now.
func (c *Clock) Hear(r *clusterpb.HeartbeatResponse, now time.Time, roundTrip time.Duration) {
	c.set(reading{time.UnixMilli(r.GetClockMs() + r.GetMedianOffsetMs()).Add(roundTrip / 2), now}, !r.GetClockInDoubt(), r.GetRevision())
}

// Tell puts the leader's cluster time into its response to a heartbeat.
func (c *Clock) Tell(r *clusterpb.HeartbeatResponse) {
	r.ClockMs = c.Own().UnixMilli()
	r.MedianOffsetMs = c.Now().UnixMilli() - r.GetClockMs()
	r.ClockInDoubt = c.DeletionTime().IsZero()
}

// Compare takes the leader's cluster time from the clocks that it hears, and reports
// whether a majority of them agree. Until they do, it keeps the time that it has.
func (c *Clock) Compare() (agreed bool) {
	now := time.Now()
	median, agreed := c.Contacts.MedianOffset(now, c.Voters())
	if agreed {
		c.set(reading{now.Round(0).Add(median), now}, true, 0)
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.agreed = false
	return false
}

func (c *Clock) set(r reading, agreed bool, revision uint64) {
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

// IsWrong says whether this node's clock is too far off to lead.
func (c *Clock) IsWrong() bool { return c.Offset().Abs() > MaxClockOffset }

// IsSure reports whether a leader may delete for good what has expired: its own clock is
// right, so are most of the members', and they have not recently jumped forward.
func (c *Clock) IsSure() bool { return c.Compare() && !c.IsWrong() && c.Step() <= 0 }

// savedClock is the file of a Clock.
type savedClock struct {
	SettledMs int64 `json:"settled_ms"`
}

// Load reads the time that the last process saved. The time for which the node was stopped
// then counts as a forward step.
func (c *Clock) Load(path string, log *slog.Logger) {
	var saved savedClock
	if err := durable.ReadJSON(path, &saved); err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the saved cluster time", "err", err)
	}
	if saved.SettledMs > 0 {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.settled = reading{time.UnixMilli(saved.SettledMs), time.Now()}
	}
}

// SaveRegularly saves the settled time until ctx ends, often enough that a quick restart is no step.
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
