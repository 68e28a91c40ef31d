// Package otlp converts OTLP metrics into series, encoded as the frames of package wire.
//
//	body ─▶ Measure ─▶ decode ─▶ filter ─▶ Prometheus' converter ─▶ appender ─▶ wire.Layout
//	        memory     pdata     invalid                one sample at a time
//	                             data points
//
// Metric names and labels match Prometheus' own OTLP endpoint, because this package uses the same
// converter. The converter skips the rest of a metric after a data point that it cannot convert, so
// the filter first removes and counts such data points. Points maps each sample back to its data
// point, because an OTLP response counts rejected data points.
//
// A resource's series are identified by job, instance and the promoted attributes. For a resource without an instance,
// the filter chooses the attributes that keep it apart from others (resource.go). It also marks the points of deltas.
//
// A small body can decode to a hundred times its size, and can nest deeply. Measure detects both
// before anything is decoded.
//
// Deltas are not converted to counters: that needs a running total per series, but a sender may reach any node. The
// converter's settings that change metric names are not exposed, so series keep their names when a sender switches
// between Prometheus and muster. The converter costs 3 MB of binary size, and 6 µs of CPU time per sample with eight
// attributes.
//
// https://opentelemetry.io/docs/specs/otlp/
package otlp
