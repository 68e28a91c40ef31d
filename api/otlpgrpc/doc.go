// Package otlpgrpc serves OTLP metrics over gRPC by translating each export call into a request to
// the handler of OTLP over HTTP. Both transports therefore share authentication, size limits and
// memory admission.
package otlpgrpc
