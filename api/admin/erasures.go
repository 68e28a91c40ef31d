package admin

import (
	"net/http"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship"
)

// Erasures lists the tenants whose blocks `muster bucket erase` searches.
type Erasures struct {
	Tenants []ship.Erasure `json:"tenants"`
	// Revision is the revision of the control state that the list describes.
	Revision uint64 `json:"revision"`
}

// ErasureReport is the result of `muster bucket erase` for one tenant.
type ErasureReport struct {
	// Revision is Erasures.Revision from before the search.
	Revision uint64 `json:"revision"`
	// Erased lists the deletions of which the bucket has no data.
	Erased []uint64 `json:"erased,omitempty"`
}

// ReadErasureReport decodes a request's body, and returns one command for each erased deletion.
func ReadErasureReport(r *http.Request) (report ErasureReport, commands []*clusterpb.Command, _ error) {
	err, c := decode(r, &report), callerOf(r)
	for _, id := range report.Erased {
		commands = append(commands, &clusterpb.Command{Actor: c.actor, Source: c.source, Change: &clusterpb.Command_ChangeDeletion{
			ChangeDeletion: &clusterpb.ChangeDeletion{Tenant: r.PathValue("id"), Id: id, Action: clusterpb.ChangeDeletion_BUCKET_ERASED},
		}})
	}
	return report, commands, err
}
