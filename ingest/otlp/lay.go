package otlp

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/storage/remote/otlptranslator/prometheusremotewrite"
	"github.com/prometheus/prometheus/util/annotations"
	"go.opentelemetry.io/collector/pdata/pmetric"
	"go.opentelemetry.io/collector/pdata/pmetric/pmetricotlp"

	"github.com/muster-metrics/muster/ingest/wire"
)

// settings are Prometheus' default conversion settings. They are spelled out so that upgrading the
// Prometheus dependency cannot rename series.
var settings = prometheusremotewrite.Settings{
	AddMetricSuffixes:                    true,
	AllowDeltaTemporality:                true,
	LabelNameUnderscoreSanitization:      true,
	LabelNamePreserveMultipleUnderscores: true,
}

var converters = sync.Pool{New: func() any { return prometheusremotewrite.NewPrometheusConverter(nil) }}

// Promoted selects the metadata that becomes labels.
type Promoted struct {
	// Attributes lists resource attributes.
	Attributes []string
	// Scopes selects the name, version, schema URL and attributes of each scope.
	Scopes bool
	// Sources selects the temporality of deltas, and the attributes that tell resources without a service.instance.id
	// apart. The SplitLabel gets another name, because it would move their series to another tenant.
	Sources    bool
	SplitLabel string
	// Renames is true if Points.Added is needed.
	Renames bool
}

// Lay converts the data points of a decompressed OTLP body to series and adds them to the batch b,
// which must be empty. It fails with wire.ErrFraming, wire.TooLarge or the context's error, and b
// is then unusable. Invalid data points are reported in b.Refused and the returned Points. The
// warnings map counts, by category, the data that the converter stored differently than the sender
// may expect.
func Lay(ctx context.Context, body []byte, isJSON bool, promoted Promoted, lim wire.Limits, b *wire.Batch) (_ *Points, warnings map[string]int, _ error) {
	md, err := decode(body, isJSON)
	if err != nil {
		return nil, nil, err
	}
	p := &Points{Total: md.DataPointCount()}
	a := &appender{layout: wire.NewLayout(lim, b), batch: b, points: p}
	f := newFilter(lim, a.layout, b, p, promoted)
	if err := f.apply(md); err != nil {
		return nil, nil, err
	}
	p.added = f.sources.added
	if !promoted.Scopes {
		a.scopes = newScopeCheck(md)
	}
	notes, err := convert(ctx, md, promoted, f.sources.of, a)
	switch {
	case a.err != nil:
		return nil, nil, a.err
	case ctx.Err() != nil:
		return nil, nil, ctx.Err()
	case err != nil: // the converter failed on input that the earlier validation did not catch
		return nil, nil, fmt.Errorf("%w: %.500s", wire.ErrFraming, err.Error())
	}
	for category, n := range prometheusremotewrite.CountWarningsByCategory(notes) {
		if warnings == nil {
			warnings = map[string]int{}
		}
		warnings[string(category)] = n
	}
	return p, warnings, nil
}

// convert empties md into the appender. sources holds each resource's own attributes to promote. The converter has one
// list, so it gets one run of resources with the same list at a time.
func convert(ctx context.Context, md pmetric.Metrics, promoted Promoted, sources [][]string, a *appender) (notes annotations.Annotations, err error) {
	c := converters.Get().(*prometheusremotewrite.PrometheusConverter)
	c.Reset(a)
	defer func() {
		c.Reset(nil)
		converters.Put(c)
	}()
	for i := 0; i < len(sources) && err == nil; {
		names := sources[i]
		run := pmetric.NewMetrics()
		for ; i < len(sources) && slices.Equal(sources[i], names); i++ {
			md.ResourceMetrics().At(i).MoveTo(run.ResourceMetrics().AppendEmpty())
		}
		conversion := settings
		conversion.PromoteScopeMetadata = promoted.Scopes
		if all := slices.Concat(promoted.Attributes, names); len(all) > 0 {
			conversion.PromoteResourceAttributes = prometheusremotewrite.NewPromoteResourceAttributes(config.OTLPConfig{PromoteResourceAttributes: all})
		}
		var more annotations.Annotations
		more, err = c.FromMetrics(ctx, run, conversion)
		notes.Merge(more)
	}
	return notes, err
}

// decode parses an OTLP request body. Call Measure first, to check its nesting depth and decoded
// size.
func decode(body []byte, isJSON bool) (pmetric.Metrics, error) {
	req := pmetricotlp.NewExportRequest()
	read := req.UnmarshalProto
	if isJSON {
		read = req.UnmarshalJSON
	}
	if err := read(body); err != nil {
		return pmetric.Metrics{}, fmt.Errorf("%w: %w", wire.ErrFraming, err)
	}
	return req.Metrics(), nil
}
