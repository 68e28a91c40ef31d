package rate

import (
	"math"
	"time"

	"github.com/muster-metrics/muster/ingest/account"
)

// tokenBucket allows a steady rate, with bursts up to its size. A whole request is accepted as long
// as any tokens are left, and the level may then become negative, so a request larger than the
// bucket is delayed rather than refused forever. The zero value is a full bucket.
type tokenBucket struct {
	level float64 // available tokens; negative after a request that took more than were left
	size  float64 // capacity at the last refill
	at    time.Time
}

// refill adds the tokens accrued since the last call, up to the given bucket capacity. If the
// capacity has changed because this node's fraction of a limit has, the token count is scaled
// proportionally.
func (b *tokenBucket) refill(now time.Time, rate, room float64) {
	switch {
	case b.at.IsZero():
		b.level = room
	case b.level > 0 && b.size > 0 && b.size != room:
		b.level *= room / b.size
	}
	if d := now.Sub(b.at).Seconds(); !b.at.IsZero() && d > 0 {
		b.level += d * rate
	}
	b.level, b.size = min(b.level, room), room
	if b.at.IsZero() || now.After(b.at) {
		b.at = now
	}
}

// empty reports whether the bucket has no tokens left, so that requests have to wait.
func (b *tokenBucket) empty() bool { return b.level <= 0 }

// wait returns the time until the bucket accepts a request again.
func (b *tokenBucket) wait(rate float64) time.Duration {
	if rate <= 0 {
		return math.MaxInt64
	}
	return time.Duration(min(max(-b.level, 0)/rate*float64(time.Second), math.MaxInt64/2))
}

// rateMeter measures events per second. When the rate drops, the measured value halves every
// second, so that a sender that writes only every few seconds still registers in between.
type rateMeter struct {
	second    int64
	now, last float64
	minutes   minuteMeter
}

// minuteMeter counts events in the current and the previous clock minute.
type minuteMeter struct {
	minute         int64
	this, previous float64
}

func (m *minuteMeter) add(now time.Time, n float64) {
	switch minute := now.Unix() / 60; minute - m.minute {
	case 0:
	case 1:
		m.minute, m.this, m.previous = minute, 0, m.this
	default:
		*m = minuteMeter{minute: minute}
	}
	m.this += n
}

func (m *minuteMeter) rate(now, began time.Time) float64 {
	m.add(now, 0)
	return account.LastMinute(now, began, m.this, m.previous)
}

func (m *rateMeter) roll(now time.Time) {
	passed := now.Unix() - m.second
	if passed <= 0 {
		return
	}
	m.last = max(m.now, m.last/2)
	if passed > 1 {
		m.last *= math.Pow(0.5, float64(min(passed-1, 64)))
	}
	m.second, m.now = now.Unix(), 0
}

func (m *rateMeter) add(now time.Time, n float64) {
	m.roll(now)
	m.now += n
	m.minutes.add(now, n)
}

// subtract removes up to n events from the current second and minute.
func (m *rateMeter) subtract(now time.Time, n float64) {
	m.add(now, -n)
	m.now = max(m.now, 0)
	m.minutes.this = max(m.minutes.this, 0)
}

// rate returns the number of events in the last complete second.
func (m *rateMeter) rate(now time.Time) float64 {
	m.roll(now)
	if m.last < 1 {
		return m.now // the previous second had no events, so report the count of the current, incomplete second
	}
	return m.last
}
