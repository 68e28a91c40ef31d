package writetest

import (
	"sync/atomic"
	"time"
)

// Clock is a clock that only the test advances.
type Clock struct{ ms atomic.Int64 }

// NewClock returns a clock set to the current time, truncated to the second.
func NewClock() *Clock {
	c := &Clock{}
	c.ms.Store(time.Now().Truncate(time.Second).UnixMilli())
	return c
}

// Now returns the time of the clock.
func (c *Clock) Now() time.Time { return time.UnixMilli(c.ms.Load()) }

// Advance moves the clock forward by d.
func (c *Clock) Advance(d time.Duration) { c.ms.Add(d.Milliseconds()) }
