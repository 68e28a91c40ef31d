package clusterstatus

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/health"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// impact describes which services of the cluster fail now.
type impact struct {
	health.Availability // summed over all rings

	leaderless  bool
	lost        bool              // whether samples are lost, which starting a node does not mend
	unavailable []*health.Finding // samples that are unreadable until nodes respond
	now         int64
}

func (o *Status) impactOf(st *state.State, healths []*clusterpb.Health, now int64) impact {
	copies := health.CoverageOf(st, healths, now)
	harm := impact{
		leaderless:  o.Leader == "" || o.Raft.Heard < o.Raft.Needed,
		lost:        len(copies.Of(health.Lost)) > 0,
		unavailable: copies.Of(health.Unavailable),
		now:         now,
	}
	for _, r := range st.Rings() {
		one := health.AvailabilityOf(st, r, healths)
		harm.Slots += one.Slots
		harm.Unwritable += one.Unwritable
		harm.Unreadable += one.Unreadable
	}
	return harm
}

func (m impact) readsFail() bool { return m.Unreadable > 0 || len(m.unavailable) > 0 }

func (m impact) isOutage() bool { return m.leaderless || m.Unwritable > 0 || m.readsFail() }

// consequences describes an outage's effect on writes, queries, alerts and changes.
func (m impact) consequences(st *state.State, healths []*clusterpb.Health) []string {
	const retried = " Senders retry them, and lose no samples while their buffers last."
	var all []string
	switch m.Unwritable {
	case 0:
		all = append(all, "Writes continue.")
	case m.Slots:
		all = append(all, "All writes get 503."+retried)
	default:
		affected := cmp.Or(state.ShortList(unwritableTenants(st, healths)), "no existing tenant")
		all = append(all, fmt.Sprintf("Writes to %d of %d slots get 503, which affects %s.", m.Unwritable, m.Slots, affected)+retried)
	}
	switch {
	case m.leaderless:
		all = append(all, "Queries fail, unless they allow partial results.")
	case m.readsFail() || m.lost:
		all = append(all, "Queries for the affected samples fail, unless they allow partial results.")
	default:
		all = append(all, "Queries continue.")
	}
	if !m.leaderless {
		return append(all, m.alertConsequences(st, healths)...)
	}
	if slices.ContainsFunc(st.RuleTenants(), func(id string) bool { return hasAlerts(st, id) }) {
		all = append(all, "No new alerts are sent, because rules are not evaluated. Firing alerts can expire in Alertmanager.")
	}
	return append(all, "Tenants, tokens, settings and members cannot be changed.")
}

// alertConsequences names the tenants whose alerts suffer although there is a leader.
func (m impact) alertConsequences(st *state.State, healths []*clusterpb.Health) (all []string) {
	const (
		unreadable = "No new alerts are sent for %s, because rules cannot read recent samples."
		unwritable = "Alerts for %s may be late or missing, because new samples are not stored."
	)
	formats := map[string]string{} // by tenant
	for _, id := range unwritableTenants(st, healths) {
		formats[id] = unwritable
	}
	for _, f := range m.unavailable {
		if f.Period.End < m.now-time.Minute.Milliseconds() {
			continue
		}
		for _, id := range f.Tenants {
			formats[id] = unreadable
		}
	}
	for _, format := range []string{unreadable, unwritable} {
		ids := slices.DeleteFunc(st.RuleTenants(), func(id string) bool { return formats[id] != format || !hasAlerts(st, id) })
		if len(ids) > 0 {
			all = append(all, fmt.Sprintf(format, state.ShortList(ids)))
		}
	}
	return all
}

func unwritableTenants(st *state.State, healths []*clusterpb.Health) (all []string) {
	for _, r := range st.Rings() {
		ids, _ := health.UnwritableTenants(st, r, healths)
		all = append(all, ids...)
	}
	return all
}

// hasAlerts reports whether a tenant has alerting rules.
func hasAlerts(st *state.State, tenant string) bool {
	return slices.ContainsFunc(st.RuleFiles(tenant), func(f *clusterpb.RuleFile) bool { return f.GetAlertingRules() > 0 })
}
