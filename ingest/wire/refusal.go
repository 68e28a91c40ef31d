package wire

// Reason is the reason why samples are refused permanently during decoding.
type Reason uint8

// Reasons for refusing samples during decoding.
const (
	NoMetricName Reason = iota
	EmptyLabelName
	DuplicateLabelName
	NotUTF8
	TooManyLabels
	LabelNameTooLong
	LabelValueTooLong
	LabelsTooLong
	TooOld
	TooNew
	NotCumulative
	ScaleTooCoarse
	AttributeName
	BadHistogram
	BadExemplar
	RelabelTooLong

	reasons
)

// String returns the text used in responses and as a metric label value.
func (r Reason) String() string {
	switch r {
	case NoMetricName:
		return "no metric name"
	case EmptyLabelName:
		return "empty label name"
	case DuplicateLabelName:
		return "duplicate label name"
	case NotUTF8:
		return "label is not UTF-8"
	case TooManyLabels:
		return "more labels than label_names_per_series"
	case LabelNameTooLong:
		return "label name longer than label_name_length"
	case LabelValueTooLong:
		return "label value longer than label_value_length"
	case LabelsTooLong:
		return "labels longer than 1 MiB together"
	case TooOld:
		return "older than out_of_order_window"
	case TooNew:
		return "further ahead than future_window"
	case NotCumulative:
		return "temporality is neither cumulative nor delta"
	case ScaleTooCoarse:
		return "exponential histogram has a scale below -4"
	case AttributeName:
		return "attribute name has no letter or digit"
	case BadHistogram:
		return "histogram is not valid"
	case BadExemplar:
		return "labels of an exemplar are not valid, or longer than 128 characters"
	case RelabelTooLong:
		return "relabelling could make the labels longer than 1 MiB together"
	default:
		return "unknown reason"
	}
}

// Refusals counts refused samples by reason, and keeps the first refused series for each reason as
// an example.
type Refusals struct {
	count [reasons]int
	first [reasons]string
	total int
	// old and young hold the timestamps of the first samples refused as too old and as
	// too new.
	old, young int64
}

// Total returns the number of refused samples.
func (r *Refusals) Total() int { return r.total }

// Each calls f for each reason that occurred.
func (r *Refusals) Each(f func(reason Reason, count int, first string)) {
	for i, n := range r.count {
		if n > 0 {
			f(Reason(i), n, r.first[i])
		}
	}
}

// Time returns the timestamp, in Unix milliseconds, of the first sample refused as TooOld or
// TooNew. It returns false for other reasons.
func (r *Refusals) Time(reason Reason) (int64, bool) {
	switch reason {
	case TooOld:
		return r.old, true
	case TooNew:
		return r.young, true
	default:
		return 0, false
	}
}

// ages counts the samples of a series that are too old or too new, and keeps the first timestamp of
// each kind.
type ages struct {
	old, young     int
	oldAt, youngAt int64
}

func (a *ages) addOld(t int64) {
	if a.old++; a.old == 1 {
		a.oldAt = t
	}
}

func (a *ages) addYoung(t int64) {
	if a.young++; a.young == 1 {
		a.youngAt = t
	}
}

// addAges counts the samples of a series that were refused as too old or too new.
func (r *Refusals) addAges(a ages, show func() string) {
	if a.old > 0 && r.count[TooOld] == 0 {
		r.old = a.oldAt
	}
	if a.young > 0 && r.count[TooNew] == 0 {
		r.young = a.youngAt
	}
	r.add(TooOld, a.old, show)
	r.add(TooNew, a.young, show)
}

// add counts n refused samples. The show callback formats their series for the error message, and
// is called only for the first refusal with each reason.
func (r *Refusals) add(reason Reason, n int, show func() string) {
	if n == 0 {
		return
	}
	if r.count[reason] == 0 {
		r.first[reason] = show()
	}
	r.count[reason] += n
	r.total += n
}
