// Package remoteread implements the wire format of Prometheus' remote read protocol. Decode parses
// a request, and Response encodes series as raw samples or as a stream of chunks. Package prom
// selects the series.
//
// The protocol has neither an end marker nor a way to report an error after the first series: a
// client takes the end of the body for the end of the result. A Response is therefore encoded
// entirely before it is sent, and is sent with a Content-Length. Every failure of the read then has
// an error status, and a client detects a truncated body even behind a proxy that uses HTTP/1.0.
package remoteread
