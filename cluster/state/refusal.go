package state

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxRefusal is the maximum length of a refusal message in bytes. Refusals are stored in the state.
const maxRefusal = 600

// Refuse returns a refusal whose message should state the problem and the next step. The field
// argument is the admin API name of the invalid field, or "". Refusals returned by Apply are stored
// in the state, so their texts must never change.
func Refuse(kind clusterpb.Refusal_Kind, field, format string, args ...any) *clusterpb.Refusal {
	return &clusterpb.Refusal{Kind: kind, Field: field, Message: Truncate(fmt.Sprintf(format, args...), maxRefusal)}
}

// Invalid refuses a command because of the value of a field.
func Invalid(field, format string, args ...any) *clusterpb.Refusal {
	return Refuse(clusterpb.Refusal_INVALID, field, format, args...)
}

// NotFound refuses a command whose object does not exist.
func NotFound(format string, args ...any) *clusterpb.Refusal {
	return Refuse(clusterpb.Refusal_NOT_FOUND, "", format, args...)
}

// Unsafe refuses a command that would lose data or availability, or is not possible in
// the current state.
func Unsafe(field, format string, args ...any) *clusterpb.Refusal {
	return Refuse(clusterpb.Refusal_UNSAFE, field, format, args...)
}

// LimitReached refuses a command that would exceed a limit.
func LimitReached(field, format string, args ...any) *clusterpb.Refusal {
	return Refuse(clusterpb.Refusal_LIMIT, field, format, args...)
}

// Plural formats a count with a noun, such as "1 node" or "2 nodes".
func Plural(n int, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// Quote returns client-supplied text as a quoted ASCII string, truncated if it is long.
func Quote(s string) string {
	const most = 80
	if len(s) > most {
		return strconv.QuoteToASCII(s[:most]) + "…"
	}
	return strconv.QuoteToASCII(s)
}

// ErrNoCluster means that this node belongs to no cluster yet.
var ErrNoCluster = errors.New("this node belongs to no cluster; init one or join")

// RefusedError wraps the reason why a command was refused as a Go error.
type RefusedError struct{ Refusal *clusterpb.Refusal }

func (e *RefusedError) Error() string { return e.Refusal.GetMessage() }

// conflict returns the refusal for a version mismatch, including who last changed the object.
func (e *edit) conflict(what, name string, version uint64) *clusterpb.Refusal {
	who := name
	switch what {
	case "settings":
		who = "the settings"
	case "token":
		who = "token " + name
	case "CA rotation":
		who = "the CA rotation"
	}
	want := e.cmd.GetExpectedVersion()
	if version == 0 {
		return Refuse(clusterpb.Refusal_CONFLICT_VERSION, "version", "conflict: there is no %s %s, version %d was expected", what, Quote(name), want)
	}
	verb := "is"
	if what == "settings" {
		verb = "are"
	}
	at := fmt.Sprintf("%s at version %d", verb, version)
	if want == 0 {
		at = fmt.Sprintf("exists already, at version %d", version)
	}
	ms, by := e.next.lastChange(what, name)
	if ms != 0 && by != "" {
		at += fmt.Sprintf(" (changed %s by %s)", timeAgoText(e.timeMs-ms), by)
	}
	return Refuse(clusterpb.Refusal_CONFLICT_VERSION, "version", "conflict: %s %s", who, at)
}

// lastChange returns when, in Unix milliseconds, and by whom an object was last changed.
func (s *State) lastChange(what, name string) (int64, string) {
	var o interface {
		GetChangedMs() int64
		GetChangedBy() string
	}
	switch what {
	case "tenant":
		o = s.Tenant(name)
	case "member":
		o = s.Member(name)
	case "settings":
		o = s.settings
	case "ring":
		if r := s.Ring(name); r != nil {
			o = r.Spec
		}
	}
	if o == nil {
		return 0, ""
	}
	return o.GetChangedMs(), o.GetChangedBy()
}

// timeAgoText formats an age in milliseconds, such as "12s ago".
func timeAgoText(ms int64) string {
	for _, u := range []struct {
		size int64
		name string
	}{{Day, "d"}, {hour, "h"}, {minute, "m"}, {second, "s"}} {
		if ms >= 2*u.size || u.size == second {
			return fmt.Sprintf("%d%s ago", max(ms, 0)/u.size, u.name)
		}
	}
	return ""
}

// Names of the join request's fields that a refusal can point to.
const (
	FieldReplace = "replace"
	FieldReset   = "reset_control_state"
)
