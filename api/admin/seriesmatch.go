package admin

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// deletionCount is the number of series that a deletion matched just before it was proposed.
type deletionCount struct {
	series   *int64 // nil if unknown
	warnings []string
	revision uint64 // of the control state after counting
}

// countBeforeDeletion counts the series while they are visible. A failure only causes a warning, because a
// deletion must work whenever there is a leader.
func (a *seriesAPI) countBeforeDeletion(r *http.Request, c *clusterpb.DeleteSeries, selectors [][]*labels.Matcher) (out deletionCount) {
	dry, badDryRun := isDryRun(r)
	limit, badTimeout := a.timeoutOf(r)
	if dry || badDryRun != nil || badTimeout != nil || a.cfg.CountSeries == nil {
		return out
	}
	ctx, cancel := context.WithTimeout(r.Context(), limit/2) // the client must still be waiting when the deletion is proposed
	defer cancel()
	end := min(c.GetEndMs(), a.node.Time().UnixMilli())
	counts, warnings, err := a.cfg.CountSeries(ctx, c.GetTenant(), selectors, c.GetStartMs(), end, metricNameOf)
	st := a.node.State()
	out = deletionCount{warnings: warnings, revision: st.Revision()}
	if counts != nil {
		out.series = &matchedSeriesOf(counts, nil).Series
	}
	if err != nil {
		out.warnings = append(out.warnings, "the deletion applies to all matching series, but they could not all be counted: "+err.Error())
	} else if len(counts) == 0 {
		out.warnings = append(out.warnings, noMatchWarning(st, c.GetTenant(), selectors))
	}
	return out
}

// addTo adds the count to a response, unless the request repeats a deletion that had already hidden the series.
func (c deletionCount) addTo(out *DeletedSeries) {
	if out.ID > c.revision {
		out.MatchedSeries = c.series
		out.Warnings = append(out.Warnings, c.warnings...)
	}
}

// noMatchWarning names the likely reasons why selectors match nothing.
func noMatchWarning(st *state.State, tenant string, selectors [][]*labels.Matcher) string {
	text := "no series matched: check the selectors and the time range"
	all := slices.Concat(selectors...)
	for _, name := range []string{st.Settings().GetTenantLabel(), st.Settings().GetReplicaLabel()} {
		if slices.ContainsFunc(all, func(m *labels.Matcher) bool { return m.Name == name }) {
			text += fmt.Sprintf("; omit %s, which the cluster adds only for operators and Thanos", name)
		}
	}
	if slices.ContainsFunc(all, func(m *labels.Matcher) bool { return m.Type == labels.MatchRegexp }) {
		text += `; a regular expression must match the whole value, as in ".*text.*"`
	}
	if len(st.Tenant(tenant).GetDeletions().GetRecords()) > 0 {
		text += "; series that earlier deletions hide are not counted"
	}
	return text
}
