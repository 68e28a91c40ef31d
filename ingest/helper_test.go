package ingest

import (
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/ring"
)

// slotsOf returns the slots of the series in the frames, in order.
func slotsOf(t testing.TB, table *ring.Table, frames []byte) []int {
	t.Helper()
	var slots []int
	for r := wire.NewReader(frames); r.Next(); {
		slots = append(slots, ring.KeyOf(ring.TenantHash(tenantID), r.Hash()).Slot(table.Slots()))
	}
	return slots
}

// refuseAbove returns a function that makes a storage refuse new series once it has the given
// number of series.
func refuseAbove(most int) func(labels.Labels) peerpb.Outcome {
	known := map[string]bool{}
	return func(ls labels.Labels) peerpb.Outcome {
		name := strings.Clone(ls.String())
		if !known[name] && len(known) == most {
			return peerpb.Outcome_SERIES_LIMIT
		}
		known[name] = true
		return peerpb.Outcome_STORED
	}
}

// refusalTexts are the reasons that senders see when replicas refuse samples.
var refusalTexts = []string{
	"another value is held at that time", "labels cannot be stored", "histogram is not valid", "series would be new and active_series is reached",
}

// replicaWaits is how long a replica waits for the revision that a share needs.
const replicaWaits = time.Second
