package state

import (
	"fmt"
	"net"
	"strings"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Limits on the event history. The oldest events are dropped first.
const (
	maxEvents     = 10_000
	maxEventBytes = 8 << 20
	// maxFieldChanges is the maximum number of changed fields that one event lists.
	maxFieldChanges = 40
)

// maxActor is the maximum length of the name of the user or node that made a change, in bytes.
const maxActor = 256

// Events returns the retained events after the given revision, oldest first.
func (s *eventSet) Events(since uint64) []*clusterpb.Event {
	if since == ^uint64(0) {
		return nil
	}
	return listFrom(s.events, revisionKey(since+1))
}

// Event returns the event at a revision, or nil if there was none or it has been dropped.
func (s *eventSet) Event(revision uint64) *clusterpb.Event {
	e, _ := s.events.Get(revisionKey(revision))
	return e
}

// eventDraft collects a command's event while the command is being applied.
type eventDraft struct {
	// action, object and detail make up the event's text. If the action is empty, as for
	// the individual steps of a slot move, no event is recorded.
	action, object, detail string
	changes                []objectChange
}

// setEvent sets the action, object and detail of the event that is recorded for the command.
func (e *eventDraft) setEvent(action, object, detail string) {
	e.action, e.object, e.detail = action, object, detail
}

// recordEvent appends the event of this command and drops the oldest ones if there are
// too many.
func (e *edit) recordEvent() {
	ev := &clusterpb.Event{
		Revision: e.rev, TimeMs: e.timeMs,
		Actor: Truncate(e.cmd.GetActor(), maxActor), Source: Truncate(e.cmd.GetSource(), 256),
		Action: e.action, Object: e.object, Detail: Truncate(e.detail, 1000),
		Changes: e.fieldChanges(),
	}
	e.next.events = insert(e, e.next.events, revisionKey(e.rev), kindEvent, ev)
	e.next.eventBytes += ev.SizeVT()
	for e.next.events.Len() > maxEvents || e.next.eventBytes > maxEventBytes {
		key, oldest, _ := e.next.events.Root().Minimum()
		e.next.events = remove(e, e.next.events, key, kindEvent)
		e.next.eventBytes -= oldest.SizeVT()
	}
}

// fieldChanges returns the event's changed fields. Fields of objects other than the event's own
// object are prefixed with that object's kind and name.
func (e *eventDraft) fieldChanges() []*clusterpb.FieldChange {
	var out []*clusterpb.FieldChange
	for i, c := range e.changes {
		if i == maxFieldChanges {
			return append(out, &clusterpb.FieldChange{Field: fmt.Sprintf("and %d fields more", len(e.changes)-i)})
		}
		f := c.change
		if c.name != e.object || !strings.HasPrefix(e.action, c.what) {
			f.Field = c.what + " " + c.name + ": " + f.GetField()
		}
		f.Field, f.Before, f.After = Truncate(f.GetField(), 128), Truncate(f.GetBefore(), maxFieldText), Truncate(f.GetAfter(), maxFieldText)
		out = append(out, f)
	}
	return out
}

// ChangeText describes the change of a field: "retention 15d -> 30d".
func ChangeText(c *clusterpb.FieldChange) string {
	switch {
	case c.GetBefore() == "" && c.GetAfter() == "":
		return c.GetField()
	case c.GetBefore() == "":
		return c.GetField() + "=" + c.GetAfter()
	case c.GetAfter() == "":
		return c.GetField() + " was " + c.GetBefore()
	default:
		return c.GetField() + " " + c.GetBefore() + " -> " + c.GetAfter()
	}
}

// requester returns a display name for the command's sender, such as bob@10.0.0.9. It omits the
// address if the command came from the node itself.
func (e *edit) requester() string {
	actor, from := Truncate(e.cmd.GetActor(), 128), Truncate(e.cmd.GetSource(), 128)
	if host, _, err := net.SplitHostPort(from); err == nil {
		from = host
	}
	switch {
	case actor == "":
		return from
	case from == "" || strings.HasPrefix(from, LocalSource):
		return actor
	default:
		return actor + "@" + from
	}
}

// LocalSource is the prefix of the source of commands received on a node's unix socket.
const LocalSource = "unix socket"
