package admin

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"net/http"
	"slices"
	"strconv"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// SeriesCounter returns, for each result of groupOf, the number of a tenant's series that match any selector
// in an inclusive range of Unix milliseconds. If the result is incomplete, it returns an error, and any counts
// of the storage that it could search.
type SeriesCounter func(ctx context.Context, tenant string, selectors [][]*labels.Matcher, mint, maxt int64, groupOf func(labels.Labels) string) (counts map[string]int64, warnings []string, err error)

func metricNameOf(ls labels.Labels) string { return ls.Get(model.MetricNameLabel) }

// DeletedSeries is the response to a deletion of series.
type DeletedSeries struct {
	Outcome
	// ID identifies the deletion. A dry run has none.
	ID uint64 `json:"id,omitempty"`
	// Deletion is omitted if this node has not applied the deletion yet, or if it was undone since.
	Deletion *SeriesDeletion `json:"deletion,omitempty"`
	// Matched is set for a dry run.
	Matched *MatchedSeries `json:"matched,omitempty"`
	// MatchedSeries is set for a real deletion, unless counting has failed or the request is a retry.
	MatchedSeries *int64 `json:"matched_series,omitempty"`
	// Warnings name the storage that was not searched, the series that are hidden although the selectors may not
	// match them, and the results of rules that stay.
	Warnings []string `json:"warnings,omitempty"`
}

// MatchedSeries counts the series in which a deletion would hide samples.
type MatchedSeries struct {
	Series  int64 `json:"series"`
	Metrics int   `json:"metrics"`
	// Largest lists up to maxListedMetrics metrics, in descending order of their series.
	Largest  []MetricSeries `json:"largest"`
	Warnings []string       `json:"warnings,omitempty"`
}

// MetricSeries is the number of matching series of one metric.
type MetricSeries struct {
	Metric string `json:"metric"`
	Series int64  `json:"series"`
}

// maxListedMetrics bounds a dry run's response if a faulty sender gave each series its own name.
const maxListedMetrics = 10_000

// deleteSeries returns a handler that responds to a deletion with the given status: 200 with a body,
// or Prometheus' 204. A dry run always has a body. A deletion is one Raft command, so a crash leaves
// either no record or a whole record, which a retry with the same request ID returns.
func (a *seriesAPI) deleteSeries(status int) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var id requestKey
		r, err := withFormInURL(r)
		if err == nil {
			id, r, err = readRequest(r)
		}
		if err != nil {
			a.fail(w, r, err)
			return
		}
		w.Header().Set(requestHeader, hex.EncodeToString(id.id))
		c, selectors, err := parseDeletion(r)
		if err != nil {
			a.fail(w, r, err)
			return
		}
		var count deletionCount
		if status != http.StatusNoContent {
			count = a.countBeforeDeletion(r, c, selectors)
		}
		_, dry, answer, err := a.execute(r, id, func(*http.Request) (change, error) {
			return change{command: &clusterpb.Command{Change: &clusterpb.Command_DeleteSeries{DeleteSeries: c}}}, nil
		})
		if err != nil {
			a.fail(w, r, withRequest(err, id))
			return
		}
		out := DeletedSeries{Outcome: outcomeOf(answer), Warnings: append(boundWarnings(r.URL.Query()), a.guessWarnings(c, selectors)...)}
		if len(a.node.State().RuleFiles(c.GetTenant())) > 0 {
			out.Warnings = append(out.Warnings, "the tenant has rules: samples that they recorded from these series stay, including ALERTS, unless a selector matches them too")
		}
		w.Header().Set("Muster-Revision", strconv.FormatUint(out.Revision, 10))
		if dry {
			a.preview(w, r, out, c, selectors)
			return
		}
		if status == http.StatusNoContent {
			w.WriteHeader(status)
			return
		}
		out.ID = answer.GetVersion()
		count.addTo(&out)
		out.Deletion = a.findDeletion(a.node.State(), c.GetTenant(), out.ID)
		send(w, status, out)
	})
}

// guessWarnings returns a warning if the selectors use a label whose written name may be a guess.
func (a *seriesAPI) guessWarnings(c *clusterpb.DeleteSeries, selectors [][]*labels.Matcher) (warnings []string) {
	settings := a.node.State().Settings()
	for _, name := range []string{settings.GetTenantLabel(), settings.GetReplicaLabel()} {
		used := slices.ContainsFunc(slices.Concat(selectors...), func(m *labels.Matcher) bool { return exported.Names{name}.Involves(m.Name) })
		if used && a.cfg.GuessesNames != nil && a.cfg.GuessesNames(c.GetTenant(), c.GetStartMs(), c.GetEndMs()) {
			warnings = append(warnings, fmt.Sprintf("some blocks in the bucket may not record whether a series was written with %[1]s or exported_%[1]s, "+
				"so the deletion hides both forms in these blocks; to count and erase both, give a selector for each name", name))
		}
	}
	return warnings
}

// preview responds to a dry run that the control state has accepted.
func (a *seriesAPI) preview(w http.ResponseWriter, r *http.Request, out DeletedSeries, c *clusterpb.DeleteSeries, selectors [][]*labels.Matcher) {
	st, now := a.node.State(), a.node.Time().UnixMilli()
	d := &clusterpb.SeriesDeletion{
		Selectors: c.GetSelectors(), StartMs: c.GetStartMs(), EndMs: min(c.GetEndMs(), now),
		CreatedMs: now, CreatedBy: CallerName(r), FinalMs: now + st.DeletionDelay(),
	}
	if c.GetNow() || st.DeletionDelay() == 0 {
		d.Final, d.FinalMs = st.Revision(), now
	}
	out.DryRun, out.Deletion = true, seriesDeletionOf(c.GetTenant(), d)
	if a.cfg.CountSeries != nil {
		counts, warnings, err := a.cfg.CountSeries(r.Context(), c.GetTenant(), selectors, d.GetStartMs(), d.GetEndMs(), metricNameOf)
		if err != nil { // not logged, because a query's error may quote the selectors
			send(w, http.StatusServiceUnavailable, &problem{
				Node: a.cfg.Name, Message: "count the matching series: " + err.Error(),
				Next: "see `muster cluster status`, or count a shorter time range; the deletion itself needs only a leader",
			})
			return
		}
		if len(counts) == 0 {
			warnings = append(warnings, noMatchWarning(st, c.GetTenant(), selectors))
		}
		out.Matched = matchedSeriesOf(counts, warnings)
	}
	send(w, http.StatusOK, out)
}

func matchedSeriesOf(counts map[string]int64, warnings []string) *MatchedSeries {
	m := &MatchedSeries{Metrics: len(counts), Largest: make([]MetricSeries, 0, len(counts)), Warnings: warnings}
	for name, n := range counts {
		m.Series, m.Largest = m.Series+n, append(m.Largest, MetricSeries{name, n})
	}
	slices.SortFunc(m.Largest, func(a, b MetricSeries) int {
		return cmp.Or(cmp.Compare(b.Series, a.Series), cmp.Compare(a.Metric, b.Metric))
	})
	m.Largest = m.Largest[:min(len(m.Largest), maxListedMetrics)]
	return m
}

// deletionChange returns the change that applies an action to the deletion in the request's path.
func deletionChange(r *http.Request, action clusterpb.ChangeDeletion_Action) (change, error) {
	tenant, text := r.PathValue("id"), r.PathValue("deletion")
	if !state.ValidTenantID(tenant) {
		return change{}, badTenant("tenant", tenant)
	}
	id, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return change{}, bad("deletion", "invalid deletion ID %q: want a number from `muster series deletions`", shorten(text))
	}
	c := &clusterpb.ChangeDeletion{Tenant: tenant, Id: id, Action: action}
	return change{command: &clusterpb.Command{Change: &clusterpb.Command_ChangeDeletion{ChangeDeletion: c}}}, checkNoEmptyValue(r)
}

func (a *seriesAPI) undo(r *http.Request) (change, error) {
	return deletionChange(r, clusterpb.ChangeDeletion_UNDO)
}

// forget removes the record of an erased deletion or, with `?force=true`, of any final deletion. It
// also proposes the command for a missing record, so that a retry gets the first response.
func (a *seriesAPI) forget(r *http.Request) (change, error) {
	c, err := deletionChange(r, clusterpb.ChangeDeletion_FORGET)
	if err != nil {
		return c, err
	}
	if force, err := boolParameter(r, "force"); err != nil || force {
		return c, err
	}
	st, err := a.stateFor(r)
	if err != nil {
		return c, err
	}
	d := a.findDeletion(st, r.PathValue("id"), c.command.GetChangeDeletion().GetId())
	if d == nil || d.State == DeletionErased || (d.SeriesRetention != nil && d.State == DeletionPending) {
		return c, nil
	}
	p := refusal(state.Unsafe("deletion", "deletion %d is not erased yet: forgetting it would reveal its remaining samples, and can leave the replicas unequal", d.ID))
	const wait = "wait until `muster series deletions` shows it as erased, or add --force"
	p.Next = map[string]string{
		DeletionPending:       "wait until it is erased, or undo it with `muster series undelete`",
		DeletionErasing:       wait,
		DeletionErasedOnNodes: "run `muster bucket erase`, or add --force",
	}[d.State]
	if len(d.WaitsFor) > 0 {
		p.Next = wait
	}
	return c, p
}

// RefuseTenantDeletion responds to a deletion on the tenants' port with the address of the
// operators' route. Tenants cannot delete, because every sender holds a tenant's token.
func RefuseTenantDeletion(w http.ResponseWriter, _ *http.Request) {
	send(w, http.StatusForbidden, &problem{
		Message: "only operators can delete series, at /api/v1/tenants/TENANT/admin/tsdb/delete_series on a node's --http.address",
		Next:    "send the request there with an operator token, or run `muster series delete`",
	})
}
