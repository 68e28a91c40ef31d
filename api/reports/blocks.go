package reports

import (
	"net/http"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/blocks"
	"github.com/muster-metrics/muster/cluster/state"
)

// Blocks returns the handler of GET /blocks.
func Blocks(current func() *state.State, reporter *blocks.Reporter) admin.Report {
	return func(r *http.Request) (any, error) {
		if current().Cluster() == nil {
			return nil, state.ErrNoCluster
		}
		return reporter.Answer(r.Context()), nil
	}
}
