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

// change is a command that a request asks for, and how to answer it.
type change struct {
	command *clusterpb.Command
	// current returns the object as it is now, for the answer to a request that expected
	// another version.
	current func(*state.State) (object, error)
	// answer makes the body of the answer; nil: the outcome alone.
	answer func(Outcome) any
	// secretStored reports whether the state has the secret that the answer would show. It has
	// not if another process answered this request before. Nil: the answer shows no secret.
	secretStored func(*state.State) bool
}

// Outcome is the answer to a change: its revision, and which nodes have applied it.
type Outcome struct {
	Revision uint64   `json:"revision"`
	Applied  []string `json:"applied"`
	Pending  []string `json:"pending"`
	DryRun   bool     `json:"dry_run,omitempty"`
}

// change makes the handler of a request that is one command. With `?dry_run=true` the command
// is applied to a copy of the newest state, which is then dropped. A request that is repeated
// with the same id is applied once and gets the same answer.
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

// execute proposes the command that the request asks for, or rehearses it.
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

// withRequest adds the request's id to an error that leaves open whether the change was made:
// the client can repeat the request with it.
func withRequest(err error, id requestKey) error {
	p := *problemOf(err)
	if errors.Is(err, consensus.ErrUnknownOutcome) || p.unknown {
		p.RequestID = hex.EncodeToString(id.id)
		p.Next = "repeat the same request with " + requestHeader + ": " + p.RequestID + " within ten minutes: it is made once, and answered with what became of it"
	}
	return &p
}

// secretShownBefore is the answer to a repeated request whose secret this process does not
// know.
func (a *api) secretShownBefore(revision uint64) error {
	ev := a.node.State().Event(revision)
	return &problem{
		code:    http.StatusConflict,
		Message: fmt.Sprintf("this request was answered before, at revision %d (%s %s %s); the secret was in that answer only", revision, ev.GetAction(), ev.GetObject(), ev.GetDetail()),
		Next:    "revoke it, and ask for another with another " + requestHeader,
	}
}

// refused turns a refusal into an error. If the client expected another version, it adds the
// object as it is now.
func (a *api) refused(r *clusterpb.Refusal, c change) error {
	p := refusal(r)
	if p.code == http.StatusPreconditionFailed && c.current != nil {
		if o, err := c.current(a.node.State()); err == nil {
			p.Current, p.version = o.body, o.version
		}
	}
	return p
}

// rehearse returns what the state would answer to the command, and changes nothing.
func (a *api) rehearse(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, a.cfg.ReadTimeout)
	defer cancel()
	return a.node.Rehearse(ctx, cmd)
}

func isDryRun(r *http.Request) (bool, error) { return boolParameter(r, "dry_run") }

// setCallerAndVersion notes in the command who sent it and which version of the object the
// client expects.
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
		return bad("If-None-Match", "If-None-Match %q: want * alone, for what must not exist", none)
	}
	if text, err := strconv.Unquote(match); err == nil {
		match = text
	}
	v, err := strconv.ParseInt(match, 10, 64)
	if err != nil || v < 0 {
		return bad("If-Match", `If-Match %q: want a version, as an ETag gives it; "0" for what must not exist`, shorten(match))
	}
	cmd.ExpectedVersion = &v
	return nil
}
