package reports

import (
	"net/http"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/stats"
	"github.com/muster-metrics/muster/cluster/state"
)

// History returns the handler of GET /history.
func History(current func() *state.State, h *stats.History) admin.Report {
	return func(r *http.Request) (any, error) {
		if current().Cluster() == nil {
			return nil, state.ErrNoCluster
		}
		q := r.URL.Query()
		var since int64
		if text := q.Get("since_ms"); text != "" {
			var err error
			if since, err = strconv.ParseInt(text, 10, 64); err != nil || since < 0 {
				return nil, admin.BadInput("since_ms", "since_ms %q: want Unix milliseconds", text)
			}
		}
		by := q.Get("by")
		if by != "" && by != "cluster" && by != "node" {
			return nil, admin.BadInput("by", "by %q: want cluster or node", by)
		}
		return h.Answer(r.Context(), time.UnixMilli(since), by == "node"), nil
	}
}
