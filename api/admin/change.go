package admin

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// change is the control state command for a request, with the callbacks that build the response.
type change struct {
	command *clusterpb.Command
	// local, if set, is called instead of proposing the command, because the object is not in the control state.
	local func()
	// current returns the object as it is now, for the response to a version conflict.
	current func(*state.State) (object, error)
	// answer builds the response body. If it is nil, the body is just the Outcome.
	answer func(Outcome) any
	// secretStored reports whether the control state contains the token that the response
	// would reveal. The token is absent if another process already handled this request and generated a
	// different one. The callback is nil if the response contains no secret.
	secretStored func(*state.State) bool
}

// Outcome is the response to a change: its revision, and which nodes have applied it.
type Outcome struct {
	Revision uint64   `json:"revision"`
	Applied  []string `json:"applied"`
	Pending  []string `json:"pending"`
	DryRun   bool     `json:"dry_run,omitempty"`
}

// change returns the HTTP handler for a request that maps to a single Raft command. With
// `?dry_run=true`, the command is applied to a temporary copy of the latest state. A request that
// is retried with the same ID is applied once and gets the same response.
func (a *api) change(ask func(*http.Request) (change, error)) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		id, r, err := readRequest(r)
		if err != nil {
			a.fail(w, r, err)
			return
		}
		w.Header().Set(requestHeader, hex.EncodeToString(id.id))
		c, dry, answer, err := a.execute(r, id, ask)
		if err != nil {
			a.fail(w, r, withRequest(err, id))
			return
		}
		if v := answer.GetVersion(); v != 0 && !dry {
			w.Header().Set("ETag", etag(v))
		}
		out := outcomeOf(answer)
		out.DryRun = dry
		w.Header().Set("Muster-Revision", strconv.FormatUint(out.Revision, 10))
		if c.answer == nil {
			send(w, http.StatusOK, out)
			return
		}
		send(w, http.StatusOK, c.answer(out))
	})
}

// execute builds the request's command and proposes it, or performs a dry run.
func (a *api) execute(r *http.Request, id requestKey, ask func(*http.Request) (change, error)) (change, bool, *clusterpb.ProposeResponse, error) {
	c, err := ask(r)
	if err == nil {
		err = setCallerAndVersion(r, c.command)
	}
	if err != nil {
		return c, false, nil, err
	}
	dry, err := isDryRun(r)
	if err != nil {
		return c, false, nil, err
	}
	if c.local != nil {
		if !dry {
			c.local()
		}
		return c, dry, &clusterpb.ProposeResponse{Revision: a.node.State().Revision()}, nil
	}
	limit, err := a.timeoutOf(r)
	if err != nil {
		return c, dry, nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), limit)
	defer cancel()
	propose := a.node.Propose
	if dry {
		propose = a.rehearse
	} else {
		c.command.RequestId, c.command.RequestDigest = id.id, id.digest
	}
	answer, err := propose(ctx, c.command)
	switch {
	case err != nil:
		return c, dry, nil, err
	case answer.GetRefusal() != nil:
		return c, dry, nil, a.refused(answer.GetRefusal(), c)
	case !dry && c.secretStored != nil && a.node.State().Revision() >= answer.GetRevision() && !c.secretStored(a.node.State()):
		return c, dry, nil, a.secretShownBefore(answer.GetRevision())
	}
	return c, dry, answer, nil
}

// withRequest adds the request ID to an error with an unknown outcome, so that the client can retry
// safely.
func withRequest(err error, id requestKey) error {
	p := *problemOf(err)
	if errors.Is(err, consensus.ErrUnknownOutcome) || p.unknown {
		p.RequestID = hex.EncodeToString(id.id)
		p.Next = "repeat the same request with " + requestHeader + ": " + p.RequestID + " within ten minutes: the change is applied only once, and the response shows its outcome"
	}
	return &p
}

// secretShownBefore returns the error for a retried token creation request that another process
// already handled, so that this process cannot return the token's secret.
func (a *api) secretShownBefore(revision uint64) error {
	ev := a.node.State().Event(revision)
	return &problem{
		code:    http.StatusConflict,
		Message: fmt.Sprintf("this request was already handled at revision %d (%s %s %s); only that response contained the secret", revision, ev.GetAction(), ev.GetObject(), ev.GetDetail()),
		Next:    "revoke the token, and request a new one with a different " + requestHeader,
	}
}

// refused converts the state machine's refusal of a command to an error. For a version
// conflict, the error includes the current object.
func (a *api) refused(r *clusterpb.Refusal, c change) error {
	p := refusal(r)
	if p.code == http.StatusPreconditionFailed && c.current != nil {
		if o, err := c.current(a.node.State()); err == nil {
			p.Current, p.version = o.body, o.version
		}
	}
	return p
}

// rehearse returns the response that the command would get, without changing the state.
func (a *api) rehearse(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, a.cfg.ReadTimeout)
	defer cancel()
	return a.node.Rehearse(ctx, cmd)
}

func isDryRun(r *http.Request) (bool, error) { return boolParameter(r, "dry_run") }

// setCallerAndVersion records the caller and the expected object version (If-Match or
// If-None-Match) in the command.
func setCallerAndVersion(r *http.Request, cmd *clusterpb.Command) error {
	c := callerOf(r)
	cmd.Actor, cmd.Source = c.actor, c.source
	match, none := r.Header.Get("If-Match"), r.Header.Get("If-None-Match")
	if len(r.Header.Values("If-Match"))+len(r.Header.Values("If-None-Match")) > 1 {
		return bad("If-Match", "want one If-Match or one If-None-Match")
	}
	switch {
	case match == "" && none == "":
		return nil
	case match == "" && none == "*":
		cmd.ExpectedVersion = new(int64)
		return nil
	case none != "":
		return bad("If-None-Match", "If-None-Match %q: want *, which requires that the object does not exist", none)
	}
	if text, err := strconv.Unquote(match); err == nil {
		match = text
	}
	v, err := strconv.ParseInt(match, 10, 64)
	if err != nil || v < 0 {
		return bad("If-Match", `If-Match %q: want a version from an ETag, or "0" to require that the object does not exist`, shorten(match))
	}
	cmd.ExpectedVersion = &v
	return nil
}
