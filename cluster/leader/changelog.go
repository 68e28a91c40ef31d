package leader

import (
	"log/slog"
	"strings"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// logChange logs a control state change and its actor if this node is the leader, so that each
// change is logged once per cluster. During a leader change it may be logged twice or not at all;
// the cluster's event list is always complete.
func logChange(log *slog.Logger, e *consensus.Engine, c consensus.Change) {
	if e == nil || !e.Leads() {
		return
	}
	ev := c.New.Event(c.New.Revision())
	if ev == nil || c.Old.Event(c.New.Revision()) != nil {
		return
	}
	log.Info(ev.GetAction(), eventAttrs(ev)...)
}

func eventAttrs(ev *clusterpb.Event) []any {
	attrs := []any{slog.String("actor", ev.GetActor()), slog.String("source", ev.GetSource()), slog.Uint64("revision", ev.GetRevision())}
	if ev.GetObject() != "" {
		attrs = append([]any{slog.String("object", ev.GetObject())}, attrs...)
	}
	if ev.GetDetail() != "" {
		attrs = append(attrs, slog.String("detail", ev.GetDetail()))
	}
	if len(ev.GetChanges()) > 0 {
		lines := make([]string, 0, len(ev.GetChanges()))
		for _, c := range ev.GetChanges() {
			lines = append(lines, state.ChangeText(c))
		}
		attrs = append(attrs, slog.String("changes", strings.Join(lines, "; ")))
	}
	return attrs
}
