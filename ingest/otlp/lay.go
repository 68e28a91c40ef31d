package otlp

import (
	"context"
	"fmt"
	"sync"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/storage/remote/otlptranslator/prometheusremotewrite"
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
	p.Unpromoted, p.Overridden = f.collisions.unpromoted, f.collisions.overridden
	conversion := settings
	conversion.PromoteScopeMetadata = promoted.Scopes
	if !promoted.Scopes {
		a.scopes = newScopeCheck(md)
	}
	if len(promoted.Attributes) > 0 {
		conversion.PromoteResourceAttributes = prometheusremotewrite.NewPromoteResourceAttributes(config.OTLPConfig{PromoteResourceAttributes: promoted.Attributes})
	}
	c := converters.Get().(*prometheusremotewrite.PrometheusConverter)
	c.Reset(a)
	defer func() {
		c.Reset(nil)
		converters.Put(c)
	}()
	notes, err := c.FromMetrics(ctx, md, conversion)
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
