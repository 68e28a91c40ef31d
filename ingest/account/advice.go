package account

import (
	"fmt"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// detailOf returns the text that a tenant's refusal history shows: advice on how to fix the cause,
// preceded by the message sent to the sender if that differs from the generic reason.
func detailOf(reason, message, advice string) string {
	if message == reason {
		return advice
	}
	return message + ": " + advice
}

// onArrivalAdvice holds advice for users on how to fix each reason for which samples are refused
// before they are sent to replicas.
var onArrivalAdvice = map[wire.Reason]string{
	wire.NoMetricName:       "every series needs a __name__ label; check whether a relabelling rule removes it",
	wire.EmptyLabelName:     "the sender sent a label with an empty name; fix it at the sender",
	wire.DuplicateLabelName: "the sender sent a series with the same label name twice; fix it at the sender",
	wire.NotUTF8:            "encode label names and values as UTF-8 at the sender",
	wire.TooManyLabels:      "drop labels at the sender, or raise the tenant's limit",
	wire.LabelNameTooLong:   "shorten the label name at the sender, or raise the tenant's limit",
	wire.LabelValueTooLong:  "shorten the label value at the sender, or raise the tenant's limit",
	wire.LabelsTooLong:      "drop or shorten labels at the sender",
	wire.TooOld:             "check whether the sender was disconnected for that long, its clock is behind, or its timestamps use the wrong unit",
	wire.TooNew:             "check whether the sender's clock is ahead, or its timestamps use the wrong unit",
	wire.NotCumulative:      "set the aggregation temporality at the exporter",
	wire.ScaleTooCoarse:     "configure the exporter to use a higher histogram scale",
	wire.AttributeName:      "rename the attribute at the exporter",
	wire.BadHistogram:       "the sender sent an inconsistent histogram; fix it at the sender",
	wire.BadExemplar:        "shorten the exemplar's labels at the sender",
	wire.RelabelTooLong:     "correct the tenant's relabelling rules: `muster tenant relabel` shows their result for the series",
}

// endedSeriesCount is a message suffix that explains why a tenant can reach its series limit while
// it is sending fewer series than the limit.
const endedSeriesCount = "; a series that has ended, even with a stale marker, counts towards the limit for up to three hours"

// byReplicas maps each outcome with which a replica permanently refuses data to three user-facing
// texts: the reason shown for samples, advice on how to fix the problem, and the reason shown for
// exemplars. The reasons are also metric label values.
var byReplicas = map[peerpb.Outcome]struct{ text, advice, exemplars string }{
	peerpb.Outcome_CONFLICT: {
		"another value is held at that time", "two senders write the same series; give them different labels", "out of order",
	},
	peerpb.Outcome_BAD_LABELS: {
		"labels cannot be stored", "the sender sent empty or duplicate labels; fix them at the sender",
		"labels of an exemplar are not valid, or longer than 128 characters",
	},
	peerpb.Outcome_BAD_HISTOGRAM: {"histogram is not valid", "the sender sent an inconsistent histogram; fix it at the sender", ""},
	peerpb.Outcome_SERIES_LIMIT: {
		"series would be new and active_series is reached", "send fewer series, or raise the tenant's limit" + endedSeriesCount,
		"its series is not held",
	},
}

// ByReplicas returns the Reason for n samples that replicas refused. o is the outcome of most of these
// samples, and activeSeries is the tenant's series limit.
func ByReplicas(o peerpb.Outcome, n int, series string, activeSeries int64) Reason {
	one := byReplicas[o]
	r := Reason{Text: one.text, Kind: one.text, Count: n, Series: series}
	if o == peerpb.Outcome_SERIES_LIMIT && activeSeries > 0 {
		r.Text = fmt.Sprintf("new series would exceed the active_series limit of %d", activeSeries)
		r.At = endedSeriesCount
	}
	r.Detail = detailOf(r.Kind, r.Text, one.advice)
	return r
}

// ExemplarsByReplicas returns the Reason for n exemplars that replicas refused. o is the outcome of
// most of these exemplars.
func ExemplarsByReplicas(o peerpb.Outcome, n int, series string) Reason {
	return Reason{Text: byReplicas[o].exemplars, Kind: byReplicas[o].exemplars, Count: n, Series: series}
}
