package otlp

import (
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/ingest/wire"
)

// appender receives samples from Prometheus' OTLP converter and adds them to a batch. It counts
// invalid samples without returning an error, because the converter would then skip the rest of the
// metric. An error fails the whole request, and every later call returns the same error.
type appender struct {
	layout *wire.Layout
	batch  *wire.Batch
	points *Points
	scopes *scopeCheck // nil if there is nothing to check
	family string      // metric family of the previous sample
	tenant string      // value of the split label in the previous sample
	err    error
}

// Append adds one sample to the batch.
func (a *appender) Append(_ storage.SeriesRef, ls labels.Labels, start, t int64, v float64, h *histogram.Histogram, fh *histogram.FloatHistogram, o storage.AOptions) (storage.SeriesRef, error) {
	if a.err != nil {
		return 0, a.err
	}
	if !startsAtZero(ls, &o) {
		start = 0
	}
	native := h != nil || fh != nil
	point := a.points.point(ls, native, &o)
	if h != nil {
		fillZeroThreshold(h)
	}
	refused := a.batch.Refused.Total()
	if native {
		a.err = a.layout.Histogram(ls, start, t, h, fh)
	} else {
		a.err = a.layout.Float(ls, start, t, v)
	}
	switch {
	case a.err != nil:
		return 0, a.err
	case a.batch.Refused.Total() > refused:
		a.points.reject(point)
		return 0, nil
	}
	if a.scopes != nil && a.scopes.merges(point, ls) {
		a.points.MergedScopes = exampleName(o.MetricFamilyName)
		a.scopes = nil
	}
	a.points.of = append(a.points.of, point)
	a.err = a.layExtras(ls, t, &o)
	return 0, a.err
}

// startsAtZero reports whether a series had the value zero at its start timestamp. The check is
// needed because the OTLP converter also passes on the start timestamps of gauges and quantiles.
func startsAtZero(ls labels.Labels, o *storage.AOptions) bool {
	switch o.Metadata.Type {
	case model.MetricTypeCounter, model.MetricTypeHistogram:
		return true
	case model.MetricTypeSummary:
		return !ls.Has(model.QuantileLabel)
	default:
		return false
	}
}

// layExtras adds the exemplars and metadata of a sample to the batch. A refused exemplar does not
// cause its data point to be rejected.
func (a *appender) layExtras(ls labels.Labels, t int64, o *storage.AOptions) error {
	if len(o.Exemplars) > 0 {
		laid := a.batch.Exemplars
		if err := a.layout.Exemplars(ls, t, o.Exemplars); err != nil {
			return err
		}
		for range a.batch.Exemplars - laid {
			a.points.of = append(a.points.of, none)
		}
	}
	tenant := a.layout.TenantOf(ls)
	if o.MetricFamilyName == a.family && tenant == a.tenant {
		return nil
	}
	a.family = o.MetricFamilyName
	a.tenant = tenant
	return a.layout.Describe(tenant, a.family, string(o.Metadata.Type), o.Metadata.Help, o.Metadata.Unit)
}

// Commit does nothing, because the samples are already in the batch.
func (*appender) Commit() error { return nil }

// Rollback does nothing, because the batch of a failed request is discarded.
func (*appender) Rollback() error { return nil }
