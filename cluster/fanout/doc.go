// Package fanout collects reports from all members, such as tenant usage and the blocks that wait for
// an upload. Each member reports its own data, and the node that received the request merges the
// responses.
//
// Handle registers a kind of report under a name, with the function that computes this node's part.
// The Call that it returns sends a request to all members concurrently, and reports which of
// them did not respond. A hung member delays only one report of each kind: its response is awaited
// in the background, and later reports skip the member until then. Other kinds of report are still
// requested, because a member with a hung disk can serve some of them.
//
// Requests and responses are encoded as JSON, so that a new field needs no new protobuf message.
// Members that run older releases ignore unknown fields and reject unknown reports.
package fanout
