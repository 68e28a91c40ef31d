// Package limits resolves a tenant's effective limits. The control state computes them from the
// configured values and the defaults, and the write path enforces them.
//
// To add a limit, add a field to clusterpb.Limits and Values, and a line to Resolve and Fields.
package limits

import (
	"cmp"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Values holds a tenant's cluster-wide limits; 0 means unlimited.
type Values struct {
	ActiveSeries int64
	// NewSeriesPerSecond limits series creation, allowing a burst of ten seconds' worth.
	NewSeriesPerSecond int64
	SamplesPerSecond   int64
	// BurstSamples is the burst size of SamplesPerSecond; 0 means one minute's worth.
	BurstSamples int64
	// RequestBytes limits the size of the compressed request body.
	RequestBytes        int64
	SeriesPerRequest    int64
	SamplesPerRequest   int64
	LabelNamesPerSeries int64
	LabelNameLength     int64 // maximum length in bytes
	LabelValueLength    int64 // maximum length in bytes
	Exemplars           int64
	Rules               int64 // recording and alerting rules
	// SeriesPerMetric is the result of ResolvePerMetric. It must not be modified.
	SeriesPerMetric *clusterpb.SeriesPerMetric
}

var unset = &clusterpb.Limits{}

// Resolve returns a tenant's effective limits. Each value comes from the tenant's settings (own) if
// set, then from the cluster-wide defaults (all), then from the built-in defaults. Both arguments
// may be nil.
func Resolve(own, all *clusterpb.Limits) Values {
	own, all = cmp.Or(own, unset), cmp.Or(all, unset)
	first := func(a, b *int64, otherwise int64) int64 {
		if set := cmp.Or(a, b); set != nil {
			return *set
		}
		return otherwise
	}
	return Values{
		ActiveSeries:        first(own.ActiveSeries, all.ActiveSeries, 0),
		NewSeriesPerSecond:  first(own.NewSeriesPerSecond, all.NewSeriesPerSecond, 0),
		SamplesPerSecond:    first(own.SamplesPerSecond, all.SamplesPerSecond, 0),
		BurstSamples:        first(own.BurstSamples, all.BurstSamples, 0),
		RequestBytes:        first(own.RequestBytes, all.RequestBytes, 0),
		SeriesPerRequest:    first(own.SeriesPerRequest, all.SeriesPerRequest, 0),
		SamplesPerRequest:   first(own.SamplesPerRequest, all.SamplesPerRequest, 0),
		LabelNamesPerSeries: first(own.LabelNamesPerSeries, all.LabelNamesPerSeries, 64),
		LabelNameLength:     first(own.LabelNameLength, all.LabelNameLength, 1024),
		LabelValueLength:    first(own.LabelValueLength, all.LabelValueLength, 4096),
		Exemplars:           first(own.Exemplars, all.Exemplars, 100_000),
		Rules:               first(own.Rules, all.Rules, 2000),
	}
}

// Field is a limit with its name in the admin API. Value is nil if the limit is not set.
type Field struct {
	Name  string
	Value *int64
}

// Fields lists all limits in l, which may be nil. The names and their order appear in the events
// and error messages of the Raft state machine, so they must never change.
func Fields(l *clusterpb.Limits) []Field {
	l = cmp.Or(l, unset)
	return []Field{
		{"active_series", l.ActiveSeries},
		{"new_series_per_second", l.NewSeriesPerSecond},
		{"samples_per_second", l.SamplesPerSecond},
		{"burst_samples", l.BurstSamples},
		{"request_bytes", l.RequestBytes},
		{"series_per_request", l.SeriesPerRequest},
		{"samples_per_request", l.SamplesPerRequest},
		{"label_names_per_series", l.LabelNamesPerSeries},
		{"label_name_length", l.LabelNameLength},
		{"label_value_length", l.LabelValueLength},
		{"exemplars", l.Exemplars},
		{"rules", l.Rules},
	}
}
