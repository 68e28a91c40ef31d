// Package tracing parses the tracing configuration, which has the same format as in Thanos, and
// exports the traces of write requests over OTLP.
package tracing
