package admin

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/relabel"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// recentTime is the age of the newest sample up to which warnings count a series as active.
	recentTime = 5 * time.Minute
	// maxSeriesSearch limits the time for which a change waits for its warnings about series.
	maxSeriesSearch = 10 * time.Second
)

// A Relabeler returns the labels that rules give to a series, which are empty if the series is dropped or refused.
type Relabeler func(ctx context.Context, rules []*relabel.Config, series labels.Labels) labels.Labels

// searchContext returns a context that leaves a request enough time for its change.
func (a *api) searchContext(r *http.Request) (context.Context, context.CancelFunc) {
	limit, _ := a.timeoutOf(r) // the change reports the error
	return context.WithTimeout(r.Context(), min(limit/2, maxSeriesSearch))
}

// countRecent is like Config.CountSeries for a tenant's active series that have a label.
func (a *api) countRecent(ctx context.Context, tenant, label string, groupOf func(labels.Labels) string) (map[string]int64, error) {
	now := a.node.Time()
	selector := []*labels.Matcher{labels.MustNewMatcher(labels.MatchNotEqual, label, "")}
	counts, _, err := a.cfg.CountSeries(ctx, tenant, [][]*labels.Matcher{selector}, now.Add(-recentTime).UnixMilli(), now.UnixMilli(), groupOf)
	return counts, err
}

// mergedSeriesWarnings names the metrics whose active series get the same labels from the relabel rules in next. It
// checks all tenants if tenant is "".
func (a *api) mergedSeriesWarnings(r *http.Request, st, next *state.State, tenant string) (texts []string) {
	if a.cfg.CountSeries == nil || a.cfg.Relabel == nil {
		return nil
	}
	ctx, cancel := a.searchContext(r)
	defer cancel()
	var others, unchecked []string
	for _, id := range affectedTenants(st, tenant) {
		was, is := st.TenantConfig(st.Tenant(id)).Relabel, next.TenantConfig(next.Tenant(id)).Relabel
		if st.Tenant(id) == nil || next.Tenant(id) == nil || len(is.GetRules()) == 0 || proto.Equal(was, is) {
			continue
		}
		text, err := a.findMerged(ctx, id, was, is)
		switch {
		case text != "" && len(texts) < maxMoveWarnings:
			texts = append(texts, "tenant "+id+": "+text)
		case text != "":
			others = append(others, id)
		case err != nil:
			unchecked = append(unchecked, id)
		}
	}
	if len(others) > 0 {
		texts = append(texts, "relabel also merges active series of "+state.ShortList(others))
	}
	if len(unchecked) > 0 {
		texts = append(texts, "relabel may merge series of "+state.ShortList(unchecked)+", whose active series could not all be read; try the rules with `muster tenant relabel`")
	}
	return texts
}

// findMerged returns the warning for one tenant, or "". Series that the former rules merge already do not count.
func (a *api) findMerged(ctx context.Context, tenant string, was, is *clusterpb.RelabelRules) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	before, _ := state.CompileRelabel(was.GetRules()) // both have been checked
	after, _ := state.CompileRelabel(is.GetRules())
	sources := map[uint64]uint64{} // the hash of a series under the former rules, by its hash under the new ones
	example := ""
	counts, err := a.countRecent(ctx, tenant, model.MetricNameLabel, func(ls labels.Labels) string {
		result := a.cfg.Relabel(ctx, after, ls)
		if result.IsEmpty() {
			return ""
		}
		source := a.cfg.Relabel(ctx, before, ls).Hash()
		first, isTaken := sources[result.Hash()]
		if !isTaken {
			sources[result.Hash()] = source
		}
		if !isTaken || first == source {
			return ""
		}
		if example == "" {
			example = fmt.Sprintf("%.300s", result.String())
		}
		return metricNameOf(ls)
	})
	delete(counts, "")
	if len(counts) == 0 {
		return "", err
	}
	var total int64
	for _, n := range counts {
		total += n
	}
	return fmt.Sprintf("relabel merges %d active series of %.500s into others, such as %s: their samples alternate in one series, so rate and increase are wrong, "+
		"and samples with the same timestamp are refused; keep a label that tells the series apart, or drop them", total, state.ShortList(slices.Sorted(maps.Keys(counts))), example), nil
}
