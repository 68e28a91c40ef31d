// Package wire converts the bodies of write requests into frames, and reads frames. A frame is the
// binary encoding of one series and its samples, in which series are routed, sent to replicas and
// passed to the storage (frame.go). To walk a body means to decode it, and to lay out a series
// means to encode it as a frame.
//
// The labels of a series are validated once, when the request arrives, and encoded exactly as
// Prometheus' labels.Labels stores them in memory. Their hash determines the slot of the series and
// is used to look it up in the TSDB. Equal label sets get equal bytes in every protocol.
//
// Other receivers decode a request into structs, build labels.Labels, encode them for each replica, and rebuild them
// there; Thanos Receive spends most of its CPU time on this. Here, a replica looks up a frame's bytes in the TSDB
// head and appends by reference, and copies the bytes only for new series. At startup, a node checks that
// Prometheus' stringlabels format still matches. If not, replicas build labels, which is slower but correct.
//
// # Damaged symbol tables
//
// Invalid labels normally refuse only their series. In remote write 2.0, the whole request is refused if the symbol
// table does not start with the empty string, a reference is out of range, or a name has no value, although
// Prometheus drops only that series. Such a table is usually truncated, shifted or from another request, so the
// remaining references would create series with wrong labels. Wrong samples persist, whereas refusals appear in the
// sender's log. For the same reason, 1.0 requests with 2.0 fields are refused.
package wire
