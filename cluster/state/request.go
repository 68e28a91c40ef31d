package state

import (
	"bytes"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Limits on the request results recorded for deduplication: how long they are kept, by command
// time, and how many. They allow for a sustained 100 changes per second.
const (
	requestMemory = 10 * minute
	maxRequests   = 1 << 16
	RequestIDLen  = 16
)

// Request returns the recorded result for a request ID, or nil. Expired results remain until the
// next command.
func (s *eventSet) Request(id []byte) *clusterpb.Request {
	if len(id) != RequestIDLen {
		return nil
	}
	r, _ := s.requests.Get(id)
	return r
}

// RepeatedResult returns the recorded result for a retried request. It refuses an ID that was used
// for a different change, because the client would mistake that change's result for its own.
func RepeatedResult(r *clusterpb.Request, again *clusterpb.Command) Result {
	if a, b := r.GetDigest(), again.GetRequestDigest(); a != 0 && b != 0 && a != b {
		return Result{Revision: r.GetRevision(), Refusal: Invalid("Muster-Request-Id",
			"this request id was used for another change, at revision %d: each change has an id of its own", r.GetRevision())}
	}
	res := Result{Version: r.GetVersion(), Revision: r.GetRevision()}
	if kind := clusterpb.Refusal_Kind(r.GetRefusalKind()); kind != clusterpb.Refusal_NONE {
		res.Refusal = &clusterpb.Refusal{Kind: kind, Message: r.GetRefusal(), Field: r.GetRefusalField()}
	}
	return res
}

// rememberRequest records the command's result, so that a retry is not applied twice, and drops
// expired results. A request without a 16-byte ID is not recorded. Neither is the refusal of a new
// ring's outdated slot assignment, because the leader plans again and retries the command.
func (e *edit) rememberRequest(version uint64, refusal *clusterpb.Refusal) {
	for e.next.answered.Len() > 0 {
		key, oldest, _ := e.next.answered.Root().Minimum()
		if oldest.GetTimeMs() >= e.timeMs-requestMemory && e.next.answered.Len() < maxRequests {
			break
		}
		e.next.requests = remove(e, e.next.requests, oldest.GetId(), kindRequest)
		e.next.answered, _, _ = e.next.answered.Delete(bytes.Clone(key))
	}
	id := e.cmd.GetRequestId()
	if len(id) != RequestIDLen || isStalePlacement(refusal) {
		return
	}
	r := &clusterpb.Request{
		Id: bytes.Clone(id), Revision: e.rev, TimeMs: e.timeMs, Version: version,
		Refusal: refusal.GetMessage(), RefusalKind: uint32(refusal.GetKind()), RefusalField: refusal.GetField(),
		Digest: e.cmd.GetRequestDigest(),
	}
	e.next.requests = insert(e, e.next.requests, r.Id, kindRequest, r)
	e.next.answered, _, _ = e.next.answered.Insert(revisionKey(e.rev), r)
}
