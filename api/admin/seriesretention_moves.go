package admin

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/api/seriesretention"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// maxMoveWarnings limits the warnings of moved series for a change that affects many tenants.
const maxMoveWarnings = 10

func (a *api) retentionPolicy(st *state.State, t *clusterpb.Tenant) seriesretention.Policy {
	limit, _ := a.retentionLimit(st, t)
	return seriesretention.NewPolicy(t, limit)
}

// movedSeriesWarnings names the tenants whose series may get other labels in next, and thus a shorter entry of
// series_retention. It checks all tenants if tenant is "".
func (a *api) movedSeriesWarnings(st, next *state.State, tenant string) (texts []string) {
	tenantsByText := map[string][]string{}
	for _, id := range affectedTenants(st, tenant) {
		old, t := st.Tenant(id), next.Tenant(id)
		if old == nil || t.GetSpec().GetSeriesRetention() == nil {
			continue
		}
		was, is := seriesretention.LabellingOf(st, old), seriesretention.LabellingOf(next, t)
		if len(was.ChangedFields(is)) == 0 {
			continue
		}
		if text := a.retentionPolicy(next, t).MoveWarning(was, is); text != "" {
			tenantsByText[text] = append(tenantsByText[text], id)
		}
	}
	var others []string
	for i, text := range slices.Sorted(maps.Keys(tenantsByText)) {
		switch ids := tenantsByText[text]; {
		case i >= maxMoveWarnings:
			others = append(others, ids...)
		case len(ids) == 1:
			texts = append(texts, "tenant "+ids[0]+": "+text)
		default:
			texts = append(texts, "tenants "+state.ShortList(ids)+": "+text)
		}
	}
	if len(others) > 0 {
		texts = append(texts, "this change may also move series to a shorter entry of series_retention in "+state.ShortList(others))
	}
	return texts
}

// recordedSeriesWarnings names the recording rules in some of a tenant's files in next whose results fall to a catch-all
// of series_retention, or to a shorter entry than in st.
func (a *api) recordedSeriesWarnings(st, next *state.State, id string, files []*clusterpb.RuleFile) []string {
	policy := a.retentionPolicy(next, next.Tenant(id))
	texts := policy.CaughtWarnings(policy.CaughtRules(files, nil))
	if before, after := st.RuleFiles(id), next.RuleFiles(id); !sameRuleFiles(before, after) {
		texts = append(texts, policy.ChangedRuleWarnings(before, after)...)
	}
	return texts
}

func sameRuleFiles(a, b []*clusterpb.RuleFile) bool {
	return slices.EqualFunc(a, b, func(a, b *clusterpb.RuleFile) bool { return a.GetText() == b.GetText() })
}

// restoredSeriesWarnings names the series that a restore moves to a shorter entry of series_retention.
func (a *api) restoredSeriesWarnings(st, next *state.State) []string {
	w := warnings{lines: a.movedSeriesWarnings(st, next, "")}
	next.WalkTenants("", func(t *clusterpb.Tenant) bool {
		id, list := t.GetId(), t.GetSpec().GetSeriesRetention()
		isSame := proto.Equal(list, st.Tenant(id).GetSpec().GetSeriesRetention()) && sameRuleFiles(st.RuleFiles(id), next.RuleFiles(id))
		if list != nil && !isSame {
			w.subject = "tenant " + id + ": "
			w.add(a.recordedSeriesWarnings(st, next, id, next.RuleFiles(id)))
		}
		return true
	})
	return w.lines
}
