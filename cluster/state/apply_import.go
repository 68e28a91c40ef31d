package state

import (
	"fmt"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// recordImport only adds an event. An import's records are in the bucket, so a recovery does not lose them.
func recordImport(e *edit, c *clusterpb.RecordImport) (uint64, *clusterpb.Refusal) {
	t, r := e.tenant("tenant", c.GetTenant())
	switch {
	case r != nil:
		return 0, r
	case t.GetIncarnation() != c.GetIncarnation():
		return 0, Unsafe("tenant", "tenant %s was deleted and created again", t.GetId())
	case c.GetUndo() != 0:
		e.setEvent("import undone", t.GetId(), fmt.Sprintf("import %d", c.GetUndo()))
	default:
		e.setEvent("import started", t.GetId(), fmt.Sprintf("import %d", e.rev))
	}
	return 0, nil
}
