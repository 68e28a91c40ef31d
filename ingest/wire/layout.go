package wire

import (
	"math"
	"slices"
	"unsafe"

	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/proto/splitmeta"
)

// Layout encodes already decoded series as frames, one sample at a time, for converters from other
// protocols. The series are validated like the series of a remote write body, and equal series get
// equal bytes.
//
// An error means that the request as a whole exceeds a limit, and the batch is then unusable.
// Invalid individual samples are counted in Batch.Refused.
type Layout struct{ w walker }

// NewLayout returns a Layout that writes to b, which must be empty.
func NewLayout(lim Limits, b *Batch) *Layout {
	return &Layout{walker{b: b, lim: unlimited(lim)}}
}

// Float adds a float sample of a series. Both its start timestamp (began, 0 if unknown) and its
// timestamp (t) are in Unix milliseconds.
func (l *Layout) Float(ls labels.Labels, began, t int64, v float64) error {
	if err := l.w.begin(); err != nil {
		return err
	}
	b := l.w.b
	l.collect(ls)
	b.points = append(b.points, point{t: t, bits: math.Float64bits(v), began: began})
	b.received++
	l.w.checkSeries()
	return l.w.end()
}

// CheckedFloat is like Float for labels in UTF-8 whose names ascend strictly.
func (l *Layout) CheckedFloat(ls []labels.Label, t int64, v float64) error {
	if err := l.w.begin(); err != nil {
		return err
	}
	b := l.w.b
	b.clearSeries()
	for _, p := range ls {
		l.w.work += len(p.Name) + len(p.Value)
		if p.Value != "" {
			b.addLabel(label{bytesOf(p.Name), bytesOf(p.Value)})
		}
	}
	b.points = append(b.points, point{t: t, bits: math.Float64bits(v)})
	b.received++
	l.w.isChecked = true
	l.w.checkSeries()
	l.w.isChecked = false
	return l.w.end()
}

// Histogram adds a native histogram of a series, and reduces its resolution if necessary. Exactly
// one of h and fh must be set. Histogram may modify it but does not retain it.
func (l *Layout) Histogram(ls labels.Labels, began, t int64, h *histogram.Histogram, fh *histogram.FloatHistogram) error {
	if err := l.w.begin(); err != nil {
		return err
	}
	b := l.w.b
	l.collect(ls)
	b.received++
	n := histogramEntry{t: t, began: began}
	if b.fault = reduceAndValidate(h, fh); b.fault == nil {
		b.entries = appendHistogram(b.entries, t, h, fh)
	}
	n.to, n.bad = len(b.entries), b.fault != nil
	b.natives = append(b.natives, n)
	l.w.checkSeries()
	return l.w.end()
}

// Exemplars adds exemplars of a series. An exemplar without a timestamp gets t, the timestamp of
// its sample.
func (l *Layout) Exemplars(ls labels.Labels, t int64, list []exemplar.Exemplar) error {
	b := l.w.b
	l.collect(ls)
	for _, e := range list {
		b.exemplarLabels = b.exemplarLabels[:0]
		e.Labels.Range(func(p labels.Label) { b.addExemplarLabel(label{bytesOf(p.Name), bytesOf(p.Value)}) })
		p := point{t: t, bits: math.Float64bits(e.Value)}
		if e.HasTs {
			p.t = e.Ts
		}
		b.addExemplar(p)
	}
	l.w.checkSeries()
	return l.w.end()
}

// TenantOf returns the value of Limits.SplitLabel in a series, or "".
func (l *Layout) TenantOf(ls labels.Labels) string {
	if l.w.lim.SplitLabel == "" {
		return ""
	}
	return ls.Get(l.w.lim.SplitLabel)
}

// Describe adds the metadata of a metric family. kind is Prometheus' name of the metric type, and tenant is
// the result of TenantOf.
func (l *Layout) Describe(tenant, family, kind, help, unit string) error {
	m := Metadata{Family: bytesOf(family), Help: bytesOf(help), Unit: bytesOf(unit), Tenant: bytesOf(tenant)}
	if n := slices.Index(metricTypes[:], kind); n > 0 {
		m.Type = uint8(n)
	}
	return l.w.describe(m, splitmeta.Sender{})
}

// Refuse counts n samples as permanently refused. t is their timestamp, used if the reason is
// TooOld or TooNew. The show callback formats their series for the error message, and is called
// only for the first refusal with each reason.
func (l *Layout) Refuse(reason Reason, t int64, n int, show func() string) error {
	l.w.b.received += n
	switch r := &l.w.b.Refused; reason {
	case TooOld:
		r.addAges(ages{old: n, oldAt: t}, show)
	case TooNew:
		r.addAges(ages{young: n, youngAt: t}, show)
	default:
		r.add(reason, n, show)
	}
	return l.w.end()
}

// collect starts a new series with the labels ls, which it references without copying. Their size
// counts towards the request's size limit even if the series is refused, because a few bytes of a
// body can expand to many labels.
func (l *Layout) collect(ls labels.Labels) {
	b := l.w.b
	b.clearSeries()
	ls.Range(func(p labels.Label) {
		l.w.work += len(p.Name) + len(p.Value)
		b.addLabel(label{bytesOf(p.Name), bytesOf(p.Value)})
	})
}

// Show formats labels like Text. pairs holds alternating names and values.
func Show(pairs ...string) string {
	var t text
	for ; len(pairs) > 1; pairs = pairs[2:] {
		if !t.label(bytesOf(pairs[0]), bytesOf(pairs[1])) {
			break
		}
	}
	return t.String()
}

// bytesOf returns the string's bytes, which must not be changed.
func bytesOf(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }
