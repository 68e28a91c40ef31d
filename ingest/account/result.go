package account

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/ingest/wire"
)

// Result is what became of a write, or of the several writes that one request was split into. Samples
// include native histograms.
type Result struct {
	Samples, Stored, Refused, Deferred int
	Histograms                         int // of Stored
	// Exemplars are stored ones. They change the answer only if there are no samples beside them.
	Exemplars, DeferredExemplars, RefusedExemplars int
	// IgnoredExemplars came while a member did not support them.
	IgnoredExemplars int
	// Dropped is beside the others, and so are the samples and exemplars of standbys that wait; Waits says for whom.
	Dropped Dropped
	Waiting int
	Waits   []Reason
	// HA is of one tenant: Add leaves it out.
	HA HACounts
	// Deferrals say why samples have to be sent again, Refusals why others were refused for good, and
	// ExemplarRefusals why exemplars were.
	Deferrals, Refusals, ExemplarRefusals []Reason
	// RetryAfter is the Retry-After header for the samples that exceed a rate limit or wait; "" if there are none.
	RetryAfter string
	// EachRefused calls f with the index of each sample that was laid out and then refused for
	// good; nil if there is none.
	EachRefused func(f func(sample int))

	// limited of the deferred samples exceed a rate limit. denied of the refused samples were
	// refused with their whole part of the request, with the status deniedBy.
	limited, denied, deniedBy int
}

// Dropped counts what relabelling rules dropped, and what a standby sent that is covered. To its sender
// it counts as written, because nothing has failed.
type Dropped struct{ Floats, Histograms, Exemplars int }

// Samples are all but the exemplars.
func (d *Dropped) Samples() int { return d.Floats + d.Histograms }

// Count adds n samples or exemplars.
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

// Add adds others.
func (d *Dropped) Add(of Dropped) {
	d.Floats, d.Histograms, d.Exemplars = d.Floats+of.Floats, d.Histograms+of.Histograms, d.Exemplars+of.Exemplars
}

// Reason is why samples were not stored, for how many, and one of their series.
type Reason struct {
	Text   string // for the sender
	Count  int
	Series string // the first one
	At     string // follows the series: the time of its sample if that shows the problem, or a hint

	// Kind is the reason in words that are the same for all tenants, and Detail is for the tenant's
	// owner: what was wrong, and what to do. Only refusals have them.
	Kind, Detail string
}

// OnArrival is the result of the samples and exemplars that were refused when a batch was read.
// tooOld is the text for those refused for their age.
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
			one.Detail += "; the first one is" + one.At
		}
		r.Refuse(one)
	})
	r.Samples = r.Refused
	b.RefusedExemplars.Each(func(why wire.Reason, n int, first string) {
		r.RefuseExemplars(Reason{Text: why.String(), Kind: why.String(), Count: n, Series: first})
	})
	return r
}

// Refuse adds samples that were refused for good.
func (r *Result) Refuse(why Reason) {
	r.Refused += why.Count
	r.Refusals = append(r.Refusals, why)
}

// RefuseExemplars adds exemplars that were refused for good.
func (r *Result) RefuseExemplars(why Reason) {
	r.RefusedExemplars += why.Count
	r.ExemplarRefusals = append(r.ExemplarRefusals, why)
}

// Add adds the result of a part of the request; where names it in the reasons.
func (r *Result) Add(where string, of *Result) {
	r.Samples, r.Stored, r.Refused, r.Deferred = r.Samples+of.Samples, r.Stored+of.Stored, r.Refused+of.Refused, r.Deferred+of.Deferred
	r.Histograms, r.Waiting = r.Histograms+of.Histograms, r.Waiting+of.Waiting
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

// Fail adds samples that were refused without being looked at, with the status that their request would
// get. Depending on it they are deferred or refused for good.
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

// Wait adds samples of a standby that have to come again.
func (r *Result) Wait(why Reason, retryAfter string) {
	r.Waiting += why.Count
	r.Waits = append(r.Waits, why)
	r.retryAfter(retryAfter)
}

// OnlyWaits reports whether a request has to come again for no other reason than that a standby waits. That is no
// failure, and its samples are counted when it comes again.
func (r *Result) OnlyWaits() bool { return r != nil && r.Waiting > 0 && r.Deferred == 0 }

// retryAfter keeps the longer wait.
func (r *Result) retryAfter(seconds string) {
	if len(seconds) > len(r.RetryAfter) || len(seconds) == len(r.RetryAfter) && seconds > r.RetryAfter {
		r.RetryAfter = seconds
	}
}

// Retryable reports whether a request with this answer may be sent again.
func Retryable(status int) bool {
	return status == http.StatusTooManyRequests || status == http.StatusServiceUnavailable
}

// AtTime tells a sender the time of a sample as it was read. Somebody who sends seconds instead of
// milliseconds sees 1970.
func AtTime(t int64) string {
	return fmt.Sprintf(" at %s (%d ms)", time.UnixMilli(t).UTC().Format(time.RFC3339), t)
}

// maxLines bounds the reasons in an answer.
const maxLines = 10

// Answer returns the status and the text: 204, 400, 429 or 503, or the status by which parts
// of the request were refused.
func (r *Result) Answer() (status int, text string) {
	switch {
	case r.Deferred > 0:
		status = http.StatusServiceUnavailable
		if r.limited == r.Deferred && r.Waiting == 0 { // some senders drop a request after 429
			status = http.StatusTooManyRequests
		}
		return status, format(fmt.Sprintf("%d of %d samples lack their quorum: send again", r.Deferred, r.Samples), r.Deferrals, r.Refusals)
	case r.Waiting > 0:
		return http.StatusServiceUnavailable, format(fmt.Sprintf("nothing is wrong, but %d samples are not needed yet: send again", r.Waiting), r.Waits)
	case r.DeferredExemplars > 0 && r.Samples+r.Dropped.Samples() == 0:
		return http.StatusServiceUnavailable, format(fmt.Sprintf("%d exemplars lack their quorum: send again", r.DeferredExemplars), r.Deferrals, r.Refusals)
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

// AnswerV2 is the answer for remote write 2.0, which wants an error if exemplars were refused for good.
// Its senders know from the headers that the samples are written. Older senders of 1.0 do not read
// those, and would count all samples as failed.
func (r *Result) AnswerV2() (status int, text string) {
	if status, text = r.Answer(); status == http.StatusNoContent && r.RefusedExemplars > 0 {
		return http.StatusBadRequest, format(fmt.Sprintf("%d exemplars refused for good, %d stored, and all %d samples", r.RefusedExemplars, r.Exemplars, r.Stored), r.ExemplarRefusals)
	}
	return status, text
}

// format formats the text of an answer. Its first line has the summary, the first reason
// and the first series: Prometheus up to 2.53 logs no more.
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
