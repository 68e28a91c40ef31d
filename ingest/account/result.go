package account

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/ingest/wire"
)

// Result is the outcome of a write, or the combined outcome of the writes that a request was split
// into. Sample counts include native histograms.
type Result struct {
	Samples, Stored, Refused, Deferred int
	Histograms                         int // number of stored samples that are native histograms
	// Exemplars counts the stored exemplars. Exemplars affect the HTTP status that Answer returns
	// only if the request has no samples.
	Exemplars, DeferredExemplars, RefusedExemplars int
	// IgnoredExemplars is wire.Batch.IgnoredExemplars.
	IgnoredExemplars int
	// Dropped counts the data that relabelling or HA deduplication has dropped. Waiting counts the samples
	// and exemplars that HA deduplication holds back and a standby sender must retry later, and Waits
	// gives the reasons. The other sample counts include neither Dropped nor Waiting.
	Dropped Dropped
	Waiting int
	Waits   []Reason
	// Mislabelled counts the refused samples whose split label names a tenant that the request cannot write to.
	Mislabelled int
	// OverSeriesLimit counts the samples that active_series or series_per_metric has refused. Result.Add does not merge it.
	OverSeriesLimit int
	// HA holds the deduplication counts of a single tenant, so Result.Add does not merge it.
	HA HACounts
	// Deferrals holds the reasons why samples must be retried. Refusals and ExemplarRefusals hold
	// the reasons why samples and exemplars were refused permanently.
	Deferrals, Refusals, ExemplarRefusals []Reason
	// RetryAfter is the Retry-After header for samples that are rate limited or held back by HA
	// deduplication; "" if there are none.
	RetryAfter string
	// EachRefused calls f with the index of each sample that was accepted into the batch and later
	// refused permanently. It may be nil if there are no such samples.
	EachRefused func(f func(sample int))

	// limited counts the samples that must be retried because of a rate limit. The denied
	// field counts the samples that were refused because their tenant's entire part of the request
	// was refused, and deniedBy is the HTTP status of that refusal.
	limited, denied, deniedBy int
	throttled                 int // samples that must be retried because their tenant is throttled
}

// Dropped counts the data dropped by relabelling rules or by HA deduplication. It is reported to
// the sender as written, because nothing has failed.
type Dropped struct{ Floats, Histograms, Exemplars int }

// Samples returns the number of dropped floats and histograms.
func (d *Dropped) Samples() int { return d.Floats + d.Histograms }

// Count adds n dropped floats, histograms or exemplars, depending on the kind.
func (d *Dropped) Count(kind wire.Kind, n int) {
	switch kind {
	case wire.Exemplars:
		d.Exemplars += n
	case wire.Histograms:
		d.Histograms += n
	default:
		d.Floats += n
	}
}

// Add adds the counts of another Dropped to d.
func (d *Dropped) Add(of Dropped) {
	d.Floats, d.Histograms, d.Exemplars = d.Floats+of.Floats, d.Histograms+of.Histograms, d.Exemplars+of.Exemplars
}

// Reason explains why a number of samples were not stored, with an example series.
type Reason struct {
	Text   string // message for the sender
	Count  int
	Series string // first affected series
	At     string // text printed after the series in the response: the offending timestamp, or a hint

	// Kind is the reason without tenant-specific details such as the value of a limit. Detail tells the
	// tenant's owner about the problem and how to fix it. Both are set only for permanent refusals.
	Kind, Detail string
}

// OnArrival returns a Result with the samples and exemplars that were refused while a batch was
// decoded. tooOld is the message for samples that are too old.
func OnArrival(b *wire.Batch, tooOld string) *Result {
	r := &Result{IgnoredExemplars: b.IgnoredExemplars}
	b.Refused.Each(func(why wire.Reason, n int, first string) {
		one := Reason{Text: why.String(), Kind: why.String(), Count: n, Series: first}
		if why == wire.TooOld {
			one.Text = tooOld
		}
		one.Detail = detailOf(one.Kind, one.Text, onArrivalAdvice[why])
		if t, ok := b.Refused.Time(why); ok {
			one.At = AtTime(t)
			one.Detail += "; the first refused sample is" + one.At
		}
		r.Refuse(one)
	})
	r.Samples = r.Refused
	b.RefusedExemplars.Each(func(why wire.Reason, n int, first string) {
		r.RefuseExemplars(Reason{Text: why.String(), Kind: why.String(), Count: n, Series: first})
	})
	return r
}

// Refuse adds permanently refused samples.
func (r *Result) Refuse(why Reason) {
	r.Refused += why.Count
	r.Refusals = append(r.Refusals, why)
}

// RefuseExemplars adds permanently refused exemplars.
func (r *Result) RefuseExemplars(why Reason) {
	r.RefusedExemplars += why.Count
	r.ExemplarRefusals = append(r.ExemplarRefusals, why)
}

// Add merges the result of one part of a split request into r. The given prefix is prepended to
// that part's reasons, to identify the part.
func (r *Result) Add(where string, of *Result) {
	r.Samples, r.Stored, r.Refused, r.Deferred = r.Samples+of.Samples, r.Stored+of.Stored, r.Refused+of.Refused, r.Deferred+of.Deferred
	r.Histograms, r.Waiting = r.Histograms+of.Histograms, r.Waiting+of.Waiting
	r.throttled += of.throttled
	r.limited += of.limited
	r.Dropped.Add(of.Dropped)
	r.retryAfter(of.RetryAfter)
	r.Exemplars, r.DeferredExemplars, r.RefusedExemplars = r.Exemplars+of.Exemplars, r.DeferredExemplars+of.DeferredExemplars, r.RefusedExemplars+of.RefusedExemplars
	add := func(to *[]Reason, list []Reason) {
		for _, one := range list {
			one.Text = where + one.Text
			*to = append(*to, one)
		}
	}
	add(&r.Deferrals, of.Deferrals)
	add(&r.Waits, of.Waits)
	add(&r.Refusals, of.Refusals)
	add(&r.ExemplarRefusals, of.ExemplarRefusals)
}

// Fail adds samples that failed as a group, with the HTTP status that a request containing only
// them would get. They count as samples to retry if the status is retryable, and as permanently
// refused otherwise.
func (r *Result) Fail(why Reason, status int, retryAfter string) {
	r.Samples += why.Count
	if !Retryable(status) {
		r.Refuse(why)
		r.denied, r.deniedBy = r.denied+why.Count, max(r.deniedBy, status)
		return
	}
	r.Deferred += why.Count
	r.Deferrals = append(r.Deferrals, why)
	if status == http.StatusTooManyRequests {
		r.limited += why.Count
		r.retryAfter(retryAfter)
	}
}

// ThrottledRetryAfter is the Retry-After header for a throttled tenant, in seconds.
const ThrottledRetryAfter = "5"

// SetThrottled records that the deferred samples were refused because of their tenant's memory use.
func (r *Result) SetThrottled() {
	r.throttled = r.Deferred
	r.retryAfter(ThrottledRetryAfter)
}

// IsThrottled reports whether samples must be retried, and only because their tenant is throttled.
func (r *Result) IsThrottled() bool { return r.Deferred > 0 && r.throttled == r.Deferred }

// OnlyMislabelled reports whether every sample was refused for its split label.
func (r *Result) OnlyMislabelled() bool {
	return r != nil && r.Mislabelled > 0 && r.Mislabelled == r.Samples
}

// Wait adds samples that HA deduplication holds back, which the standby sender must retry later.
func (r *Result) Wait(why Reason, retryAfter string) {
	r.Waiting += why.Count
	r.Waits = append(r.Waits, why)
	r.retryAfter(retryAfter)
}

// OnlyWaits reports whether a request must be retried only because HA deduplication is holding back
// a standby sender's samples. That is not a failure, and the samples are counted when the request
// is retried.
func (r *Result) OnlyWaits() bool { return r != nil && r.Waiting > 0 && r.Deferred == 0 }

// retryAfter raises the result's Retry-After value to the given number of seconds if that is a
// longer wait.
func (r *Result) retryAfter(seconds string) {
	if len(seconds) > len(r.RetryAfter) || len(seconds) == len(r.RetryAfter) && seconds > r.RetryAfter {
		r.RetryAfter = seconds
	}
}

// Retryable reports whether a request that got this HTTP status may be retried.
func Retryable(status int) bool {
	return status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable
}

// AtTime formats a sample's timestamp for an error message. A user who sends seconds instead of
// milliseconds sees a date in 1970.
func AtTime(t int64) string {
	return fmt.Sprintf(" at %s (%d ms)", time.UnixMilli(t).UTC().Format(time.RFC3339), t)
}

// maxLines limits the number of reasons in a response.
const maxLines = 10

// Answer returns the status and body of the response. The status is 204, 400, 429 or 503, or the
// status with which all parts of the request were refused.
func (r *Result) Answer() (status int, text string) {
	switch {
	case r.IsThrottled():
		return http.StatusServiceUnavailable, format(fmt.Sprintf("%d of %d samples must wait", r.Deferred, r.Samples), r.Deferrals, r.Refusals)
	case r.limited > 0 && r.limited+r.throttled == r.Deferred:
		return http.StatusTooManyRequests, format(fmt.Sprintf("%d of %d samples must wait", r.Deferred, r.Samples), r.Deferrals, r.Refusals)
	case r.Deferred > 0:
		return http.StatusServiceUnavailable, format(fmt.Sprintf("%d of %d samples lack their quorum (too few replicas stored them): retry the request", r.Deferred, r.Samples), r.Deferrals, r.Refusals)
	case r.Waiting > 0:
		return http.StatusServiceUnavailable, format(fmt.Sprintf("not an error: %d samples from a standby sender are not needed yet, retry the request later", r.Waiting), r.Waits)
	case r.DeferredExemplars > 0 && r.Samples+r.Dropped.Samples() == 0:
		return http.StatusServiceUnavailable, format(fmt.Sprintf("%d exemplars lack their quorum (too few replicas stored them): retry the request", r.DeferredExemplars), r.Deferrals, r.Refusals)
	case r.Refused > 0:
		status = http.StatusBadRequest
		if r.denied == r.Samples {
			status = r.deniedBy
		}
		return status, format(fmt.Sprintf("%d of %d samples refused for good, %d stored", r.Refused, r.Samples, r.Stored), r.Refusals)
	default:
		return http.StatusNoContent, ""
	}
}

// AnswerV2 is like Answer for remote write 2.0, which requires an error if exemplars were refused
// permanently. Its senders learn from the response headers that the samples were written. Older 1.0
// senders ignore those headers, and would count all samples as failed.
func (r *Result) AnswerV2() (status int, text string) {
	if status, text = r.Answer(); status == http.StatusNoContent && r.RefusedExemplars > 0 {
		return http.StatusBadRequest, format(fmt.Sprintf("%d exemplars refused for good, %d stored, and all %d samples stored", r.RefusedExemplars, r.Exemplars, r.Stored), r.ExemplarRefusals)
	}
	return status, text
}

// format formats the body of a response. The first line contains the summary, the first reason and
// the first series, because Prometheus up to 2.53 logs only that line.
func format(summary string, reasons ...[]Reason) string {
	lines := slices.Concat(reasons...)
	var b strings.Builder
	b.WriteString(summary)
	for i, l := range lines[:min(len(lines), maxLines)] {
		separator := "\n"
		if i == 0 {
			separator = "; "
		}
		fmt.Fprintf(&b, "%s%s: %d, %s%s", separator, l.Text, l.Count, l.Series, l.At)
	}
	b.WriteByte('\n')
	return b.String()
}
