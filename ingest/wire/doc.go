// Package wire converts the bodies of write requests into frames, and reads frames. A frame is the
// binary encoding of one series and its samples, in which series are routed, sent to replicas and
// passed to the storage (frame.go). To walk a body means to decode it, and to lay out a series
// means to encode it as a frame.
//
// The labels of a series are validated once, when the request arrives, and encoded exactly as
// Prometheus' labels.Labels stores them in memory. Their hash determines the slot of the series and
// is used to look it up in the TSDB. Equal label sets get equal bytes in every protocol.
package wire
