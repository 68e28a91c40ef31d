package prom

import (
	jsoniter "github.com/json-iterator/go"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/util/jsonutil"
)

// valueWriter encodes results as JSON, and formats numbers like the Prometheus API: "1e-07" instead
// of the "0.0000001" that the engine's own marshaling produces.
type valueWriter struct {
	*jsoniter.Stream
	spill func([]byte) // optional callback that receives the leading JSON of a long series; the encode method then returns only the rest
}

func newValueWriter() valueWriter {
	return valueWriter{Stream: jsoniter.NewStream(jsoniter.ConfigDefault, nil, 512)}
}

// encode returns the JSON for a value, valid until the next call. The ok result is false for types
// that do not occur in long lists, which the caller must encode itself.
func (w valueWriter) encode(v any) (text []byte, ok bool, err error) {
	w.SetBuffer(w.Buffer()[:0])
	switch v := v.(type) {
	case promql.Sample:
		w.begin(v.Metric)
		if v.H == nil {
			w.WriteObjectField("value")
			w.float(promql.FPoint{T: v.T, F: v.F})
		} else {
			w.WriteObjectField("histogram")
			w.histogram(promql.HPoint{T: v.T, H: v.H})
		}
		w.WriteObjectEnd()
	case promql.Series:
		w.begin(v.Metric)
		if len(v.Floats) > 0 || len(v.Histograms) == 0 {
			points(w, "values", v.Floats, w.float)
		}
		if len(v.Floats) > 0 && len(v.Histograms) > 0 {
			w.WriteMore()
		}
		if len(v.Histograms) > 0 {
			points(w, "histograms", v.Histograms, w.histogram)
		}
		w.WriteObjectEnd()
	case promql.Scalar:
		w.float(promql.FPoint{T: v.T, F: v.V})
	case labels.Labels:
		w.labels(v)
	case string:
		w.WriteStringWithHTMLEscaped(v)
	default:
		return nil, false, nil
	}
	return w.Buffer(), true, w.Error
}

// begin opens a series object and writes its labels.
func (w valueWriter) begin(metric labels.Labels) {
	w.WriteObjectStart()
	w.WriteObjectField("metric")
	w.labels(metric)
	w.WriteMore()
}

func (w valueWriter) labels(all labels.Labels) {
	w.WriteObjectStart()
	first := true
	all.Range(func(l labels.Label) {
		if !first {
			w.WriteMore()
		}
		first = false
		w.WriteStringWithHTMLEscaped(l.Name)
		w.WriteRaw(":")
		w.WriteStringWithHTMLEscaped(l.Value)
	})
	w.WriteObjectEnd()
}

func points[P any](w valueWriter, field string, all []P, write func(P)) {
	w.WriteObjectField(field)
	w.WriteArrayStart()
	for i := range all {
		if i > 0 {
			w.WriteMore()
		}
		write(all[i])
		if w.spill != nil && w.Buffered() >= renderBytes {
			w.spill(w.Buffer())
			w.SetBuffer(w.Buffer()[:0])
		}
	}
	w.WriteArrayEnd()
}

func (w valueWriter) float(p promql.FPoint) {
	w.WriteArrayStart()
	jsonutil.MarshalTimestamp(p.T, w.Stream)
	w.WriteMore()
	jsonutil.MarshalFloat(p.F, w.Stream)
	w.WriteArrayEnd()
}

func (w valueWriter) histogram(p promql.HPoint) {
	w.WriteArrayStart()
	jsonutil.MarshalTimestamp(p.T, w.Stream)
	w.WriteMore()
	jsonutil.MarshalHistogram(p.H, w.Stream)
	w.WriteArrayEnd()
}
