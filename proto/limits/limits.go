// Package limits has the limits of a tenant as they hold, with all defaults filled in. The control state
// makes them of the messages that people have set, and the write path reads them.
//
// A new limit is a field of clusterpb.Limits and of Values, and a line in Resolve and in Fields.
package limits

import (
	"cmp"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Values are the limits of a tenant in the whole cluster; 0 means unlimited.
type Values struct {
	ActiveSeries int64
	// NewSeriesPerSecond of ten seconds may come at once.
	NewSeriesPerSecond int64
	SamplesPerSecond   int64
	// BurstSamples may come at once; 0 means the samples of a minute.
	BurstSamples int64
	// RequestBytes bounds the compressed body.
	RequestBytes        int64
	SeriesPerRequest    int64
	SamplesPerRequest   int64
	LabelNamesPerSeries int64
	LabelNameLength     int64 // bytes
	LabelValueLength    int64 // bytes
	Exemplars           int64
}

var unset = &clusterpb.Limits{}

// Resolve takes each limit from the tenant's own ones, else from those that are set for all tenants, else
// from muster's defaults. Both may be nil.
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
	}
}

// Field is a limit under its name in the admin API. Value is nil if it is not set.
type Field struct {
	Name  string
	Value *int64
}

// Fields lists all limits of a message, which may be nil. Names and order are part of the control state's
// events and refusals, and never change.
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
	}
}
