package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/api/cause"
	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// problem is the JSON body of an error response.
type problem struct {
	code    int
	version uint64 // version of the object returned in a 412 response, sent as the ETag
	causes  cause.Set
	unknown bool // true if it is unknown whether the change was applied

	Message string   `json:"error"`
	Field   string   `json:"field,omitempty"`
	Node    string   `json:"node,omitempty"`   // node that sent the response
	Voters  []string `json:"voters,omitzero"`  // all voters; set only if there is no leader
	Missing []string `json:"missing,omitzero"` // voters that are not responding
	Since   string   `json:"since,omitempty"`  // time since which there has been no leader, in RFC 3339
	// Unreachable describes the voters that are not responding. Needed is the number of voters
	// required for a quorum, and Reachable is the number that respond.
	Unreachable []UnreachableVoter `json:"unreachable,omitempty"`
	Needed      int                `json:"needed,omitempty"`
	Reachable   int                `json:"reachable,omitempty"`
	// Serving is the control state revision used for writes and queries while there is no leader.
	Serving uint64 `json:"serving_revision,omitempty"`
	// Writes describes what happens to writes while there is no leader.
	Writes  string `json:"writes,omitempty"`
	Next    string `json:"next,omitempty"`    // suggested next step
	Current any    `json:"current,omitempty"` // current object, in a 412 response
	// RequestID is the ID with which to retry a request whose outcome is unknown.
	RequestID string `json:"request_id,omitempty"`
}

// UnreachableVoter describes a voter that is not responding.
type UnreachableVoter struct {
	Node    string `json:"node"`
	Address string `json:"address,omitempty"`
	Since   string `json:"since,omitempty"` // time of the last contact in RFC 3339; empty if there was none
	Error   string `json:"error,omitempty"` // error from the last connection attempt
}

func (p *problem) Error() string { return p.Message }

func bad(field, format string, args ...any) *problem {
	return &problem{code: http.StatusBadRequest, Field: field, Message: fmt.Sprintf(format, args...)}
}

func notFound(format string, args ...any) *problem {
	return &problem{code: http.StatusNotFound, Message: fmt.Sprintf(format, args...)}
}

// problemOf maps an error to an HTTP status code and response body.
func problemOf(err error) *problem {
	var p *problem
	var refused *state.RefusedError
	var leaderless *cluster.NoLeaderError
	var dismissed *state.DismissedError
	switch {
	case errors.As(err, &p):
		return p
	case errors.As(err, &refused):
		return refusal(refused.Refusal)
	case errors.As(err, &leaderless):
		return noLeader(leaderless)
	case errors.As(err, &dismissed):
		return removedNode(dismissed)
	case errors.Is(err, state.ErrNoCluster):
		return &problem{
			code: http.StatusServiceUnavailable, Message: err.Error(),
			Next: "run `muster cluster init` here, or `muster cluster join`",
		}
	case errors.Is(err, state.ErrArchive):
		return bad("", "%v", err)
	case errors.As(err, new(*http.MaxBytesError)), errors.Is(err, state.ErrCommandTooLarge):
		return &problem{code: http.StatusRequestEntityTooLarge, Message: err.Error()}
	case errors.Is(err, pki.ErrToken):
		return bad("token", "%v", err) // safe to return, because the error does not include the token
	case errors.Is(err, entry.ErrPromised):
		return &problem{code: http.StatusConflict, Message: err.Error()}
	case errors.Is(err, entry.ErrExists):
		return &problem{code: http.StatusConflict, Message: err.Error(), Next: "`muster cluster status` shows it"}
	case errors.Is(err, consensus.ErrUnknownOutcome):
		return &problem{
			code: http.StatusServiceUnavailable, Message: err.Error(),
			Next: "check whether the change was applied, then retry it with If-Match",
		}
	case errors.Is(err, consensus.ErrNoLeader):
		return &problem{code: http.StatusServiceUnavailable, Message: err.Error(), Voters: []string{}, Missing: []string{}}
	case errors.Is(err, consensus.ErrNotLeader):
		return &problem{code: http.StatusConflict, Message: err.Error(), Next: "send the request to the leader"}
	case errors.Is(err, consensus.ErrClosed), errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return &problem{code: http.StatusServiceUnavailable, Message: err.Error()}
	default:
		return &problem{code: http.StatusInternalServerError, Message: err.Error()}
	}
}

func noLeader(err *cluster.NoLeaderError) *problem {
	p := &problem{
		code: http.StatusServiceUnavailable, Message: err.Error(), Voters: []string{}, Missing: []string{},
		Next: err.Next(), Needed: err.Needed(), Serving: err.Revision, Writes: err.Writes,
	}
	for _, v := range err.Voters {
		p.Voters = append(p.Voters, v.Name)
		if !v.Missing {
			p.Reachable++
			continue
		}
		p.Missing = append(p.Missing, v.Name)
		p.Unreachable = append(p.Unreachable, UnreachableVoter{v.Name, v.Address, momentText(v.Since), v.Error})
	}
	p.Since = momentText(err.Since)
	return p
}

// removedNode returns the error response of a node that was removed from its cluster.
func removedNode(err *state.DismissedError) *problem {
	p := &problem{code: http.StatusForbidden, Message: err.Error(), Next: err.Remedy(), Since: momentText(err.Since())}
	if err.Dismissal.GetKind() == clusterpb.Dismissal_REMOVED {
		p.causes = cause.Set{cause.NodeRemoved}
	}
	return p
}

// momentText formats a time as RFC 3339. It returns "" for the zero time.
func momentText(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// refusal converts a command refused by the control state to an error response.
func refusal(r *clusterpb.Refusal) *problem {
	code := http.StatusInternalServerError
	switch r.GetKind() {
	case clusterpb.Refusal_INVALID:
		code = http.StatusBadRequest
	case clusterpb.Refusal_CONFLICT_VERSION:
		code = http.StatusPreconditionFailed
	case clusterpb.Refusal_NOT_FOUND:
		code = http.StatusNotFound
	case clusterpb.Refusal_EXISTS, clusterpb.Refusal_UNSAFE, clusterpb.Refusal_LIMIT:
		code = http.StatusConflict
	case clusterpb.Refusal_DENIED, clusterpb.Refusal_DELETED:
		code = http.StatusForbidden
	case clusterpb.Refusal_NO_LEADER, clusterpb.Refusal_UNKNOWN_OUTCOME:
		code = http.StatusServiceUnavailable
	}
	return &problem{
		code: code, Message: reword(r.GetMessage()), Field: r.GetField(),
		unknown: r.GetKind() == clusterpb.Refusal_UNKNOWN_OUTCOME,
	}
}

// fail sends an error response, and logs server errors (5xx).
func (a *api) fail(w http.ResponseWriter, r *http.Request, err error) {
	p := *problemOf(err)
	p.Node = a.cfg.Name
	if waits := a.cfg.Waiting(); waits != "" && errors.Is(err, state.ErrNoCluster) {
		p.Message, p.Next = "this node belongs to no cluster yet: "+waits, "the node enters the cluster automatically once this is resolved"
	}
	if p.Next == "" {
		p.Next = nextStep(r, p.code, p.Current != nil)
	}
	if p.code >= http.StatusInternalServerError {
		a.log.Warn("admin request failed", "method", r.Method, "path", r.URL.Path, "status", p.code, "err", err)
	}
	p.causes.Write(w.Header())
	if p.version != 0 {
		w.Header().Set("ETag", etag(p.version))
	}
	if p.code == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "5")
	}
	send(w, p.code, &p)
}

func send(w http.ResponseWriter, code int, body any) {
	text, err := json.Marshal(body)
	if err != nil { // unreachable: response bodies contain only plain values
		http.Error(w, "encode the response: "+err.Error(), http.StatusInternalServerError)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(code)
	_, _ = w.Write(append(text, '\n')) // the client may have disconnected
}

func etag(version uint64) string { return strconv.Quote(strconv.FormatUint(version, 10)) }
