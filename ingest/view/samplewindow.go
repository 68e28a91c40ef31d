package view

import (
	"fmt"
	"math"
	"time"

	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/ingest/wire"
)

// RenewAhead is how long in advance a write with late samples renews the cluster's permission to
// accept samples of that age, which expires. The cluster can be without a leader for that long and
// still accept late samples.
const RenewAhead = 12 * time.Hour

// MinWindow is the sample age that is always accepted, because clocks differ and retries take time.
const MinWindow = 10 * time.Minute

// MaxAge returns the maximum age of a sample. It can exceed the out-of-order window, because after
// an outage senders deliver a backlog that is in order but old.
func (t Tenant) MaxAge() time.Duration {
	backlog := t.Backlog
	if t.Retention > 0 {
		backlog = min(backlog, t.Retention)
	}
	return max(t.OutOfOrderWindow, MinWindow, backlog)
}

// TooOld returns the message for samples that exceed MaxAge, or "" if the batch has no refused
// samples.
func (t Tenant) TooOld(b *wire.Batch) string {
	switch age := t.MaxAge(); {
	case b.Refused.Total() == 0:
		return ""
	case age == max(t.OutOfOrderWindow, MinWindow):
		return wire.TooOld.String()
	case age == t.Retention:
		return fmt.Sprintf("older than the tenant's retention, %s", model.Duration(age))
	default:
		return fmt.Sprintf("older than %s, the maximum age of a sender's backlog; raise out_of_order_window to accept older samples", model.Duration(age))
	}
}

// Now converts a time on this node's clock to the cluster's time.
func (v *View) Now(here time.Time) time.Time {
	if v.ClockOffset != nil {
		return here.Add(v.ClockOffset())
	}
	return here
}

// LateTime returns the timestamp before which a sample is so old that the cluster must raise or
// renew its maximum sample age, so that queries account for the sample.
func (v *View) LateTime(now time.Time) int64 {
	if v.MaxSampleAge == nil {
		return math.MinInt64
	}
	return now.Add(-v.MaxSampleAge(now.Add(RenewAhead))).UnixMilli()
}
