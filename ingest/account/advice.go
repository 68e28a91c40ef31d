package account

import (
	"fmt"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// detailOf adds to a reason what was wrong, if the sender was told more than the reason, and what to
// do about it.
func detailOf(reason, told, advice string) string {
	if told == reason {
		return advice
	}
	return told + ": " + advice
}

// onArrivalAdvice says what to do about samples that are refused before they are routed.
var onArrivalAdvice = map[wire.Reason]string{
	wire.NoMetricName:       "a series needs the label __name__, which a relabelling rule may have removed",
	wire.EmptyLabelName:     "the sender has made a label without a name",
	wire.DuplicateLabelName: "the sender has given a series the same label twice",
	wire.NotUTF8:            "the sender has to encode names and values as UTF-8",
	wire.TooManyLabels:      "drop labels at the sender, or raise the tenant's limit",
	wire.LabelNameTooLong:   "shorten the name at the sender, or raise the tenant's limit",
	wire.LabelValueTooLong:  "shorten the value at the sender, or raise the tenant's limit",
	wire.LabelsTooLong:      "drop or shorten labels at the sender",
	wire.TooOld:             "the sender was cut off for that long, its clock is behind, or its times have another unit",
	wire.TooNew:             "the sender's clock is ahead, or its times have another unit",
	wire.NativeHistogram:    "upgrade all nodes",
	wire.NotCumulative:      "set the temporality at the exporter",
	wire.ScaleTooCoarse:     "let the exporter use a finer scale",
	wire.AttributeName:      "rename the attribute at the exporter",
	wire.BadHistogram:       "the sender has made a histogram that contradicts itself",
	wire.BadExemplar:        "shorten the exemplar's labels at the sender",
	wire.RelabelTooLong:     "correct the tenant's rules: `muster tenant relabel` shows what they make of the series",
}

// endedSeriesCount explains why a tenant can be at its limit with fewer series than that.
const endedSeriesCount = "; a series that has ended, even by a stale marker, counts for up to three hours"

// byReplicas is what replicas refuse for good: the reason for samples, what to do about it, and the reason
// for exemplars.
var byReplicas = map[peerpb.Outcome]struct{ text, advice, exemplars string }{
	peerpb.Outcome_CONFLICT: {
		"another value is held at that time", "two senders write the same series, so give them different labels", "out of order",
	},
	peerpb.Outcome_BAD_LABELS: {
		"labels cannot be stored", "the sender has made labels that are empty, or twice there",
		"labels of an exemplar are not valid, or longer than 128 characters",
	},
	peerpb.Outcome_BAD_HISTOGRAM: {"histogram is not valid", "the sender has made a histogram that contradicts itself", ""},
	peerpb.Outcome_SERIES_LIMIT: {
		"series would be new and active_series is reached", "send fewer series, or raise the tenant's limit" + endedSeriesCount,
		"its series is not held",
	},
}

// ByReplicas is the reason for n samples that most replicas refused with an outcome. activeSeries is the
// tenant's limit.
func ByReplicas(o peerpb.Outcome, n int, series string, activeSeries int64) Reason {
	one := byReplicas[o]
	r := Reason{Text: one.text, Kind: one.text, Count: n, Series: series}
	if o == peerpb.Outcome_SERIES_LIMIT && activeSeries > 0 {
		r.Text = fmt.Sprintf("series would be new and active_series, %d, is reached", activeSeries)
		r.At = endedSeriesCount
	}
	r.Detail = detailOf(r.Kind, r.Text, one.advice)
	return r
}

// ExemplarsByReplicas is ByReplicas for exemplars.
func ExemplarsByReplicas(o peerpb.Outcome, n int, series string) Reason {
	return Reason{Text: byReplicas[o].exemplars, Kind: byReplicas[o].exemplars, Count: n, Series: series}
}
