package clusterstatus

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// addRules adds the alarms of rules and notifications. Only an unreachable default Alertmanager is a problem, because a
// tenant must not make the cluster unhealthy. Their number does not grow with the tenants or the nodes.
func (o *Status) addRules(st *state.State, healths []*clusterpb.Health) {
	if !st.HasRules() {
		return
	}
	live := slices.DeleteFunc(slices.Clone(healths), func(h *clusterpb.Health) bool { return !alive(h) })
	var failing, late troubledGroups
	evaluated := false
	for _, h := range live {
		r := h.GetReport().GetRuler()
		failing.add(r.GetFailingGroups(), r.GetFailing())
		late.add(r.GetLateGroups(), r.GetLate())
		evaluated = evaluated || r.GetReady() && slices.Contains(st.Cluster().GetEvaluators(), h.GetReport().GetNode())
	}
	list := []Step{{When: "shows each group's owner, lag and error", Command: "muster rules list"}}
	if !evaluated {
		o.warn(alarmRules, list, "no node evaluates rules, so no new alert fires: rules need a leader and an active node that is ready")
	}
	if failing.count > 0 {
		o.warn(alarmRules, list, "%s: %s", failing.describe("failing"), quoteForAlarm(failing.example.GetError()))
	}
	if late.count > 0 {
		cause := ""
		if text := late.example.GetError(); text != "" {
			cause = ": " + quoteForAlarm(text)
		}
		o.warn(alarmRules, list, "%s, by %s%s", late.describe("late"), time.Duration(late.example.GetLagMs()/1000)*time.Second, cause)
	}
	o.addUnreachableAlertmanagers(live)
	o.addUndelivered(live, false, "are not delivered")
	o.addUndelivered(live, true, "reach only some of their Alertmanagers")
	o.addLackingAlertmanagers(st, live)
}

// troubledGroups sums up the failing or the late groups of all nodes.
type troubledGroups struct {
	count   int64
	example *clusterpb.RuleGroupProblem
}

func (t *troubledGroups) add(count int64, first []*clusterpb.RuleGroupProblem) {
	t.count += count
	t.example = cmp.Or(t.example, cmp.Or(first...))
}

func (t *troubledGroups) describe(condition string) string {
	name := fmt.Sprintf("%s of tenant %s", quoteForAlarm(t.example.GetNamespace()+"/"+t.example.GetGroup()), t.example.GetTenant())
	if t.count == 1 {
		return fmt.Sprintf("rule group %s is %s", name, condition)
	}
	return fmt.Sprintf("%d rule groups are %s, including %s", t.count, condition, name)
}

// quoteForAlarm escapes a tenant's text for terminals. It also replaces backquotes, which mark suggested commands.
func quoteForAlarm(text string) string { return strconv.Quote(strings.ReplaceAll(text, "`", "'")) }

func (o *Status) addUndelivered(live []*clusterpb.Health, partly bool, outcome string) {
	var oldest *clusterpb.UndeliveredAlerts
	var node string
	tenants := map[string]bool{}
	for _, h := range live {
		for _, u := range h.GetReport().GetRuler().GetUndelivered() {
			if u.GetPartly() != partly {
				continue
			}
			tenants[u.GetTenant()] = true
			if oldest == nil || u.GetFailingMs() > oldest.GetFailingMs() {
				oldest = u
				node = h.GetReport().GetNode()
			}
		}
	}
	if oldest != nil {
		o.warn(alarmRules, readLog(node), "notifications of %s %s; on %s they have failed for %s: %s", state.ShortList(slices.Sorted(maps.Keys(tenants))),
			outcome, node, time.Duration(oldest.GetFailingMs()/1000)*time.Second, quoteForAlarm(oldest.GetError()))
	}
}

func (o *Status) addLackingAlertmanagers(st *state.State, live []*clusterpb.Health) {
	const maxNames = 3
	nodes, tenants := map[string][]string{}, map[string][]string{} // by the Alertmanager's name
	for _, id := range st.RuleTenants() {
		name, lacking := rules.LackingAlertmanager(st, live, id)
		if len(lacking) > 0 && st.Tenant(id).GetState() != clusterpb.TenantState_TENANT_SUSPENDED {
			nodes[name] = lacking
			tenants[name] = append(tenants[name], id)
		}
	}
	names := slices.Sorted(maps.Keys(nodes))
	for _, name := range names[:min(len(names), maxNames)] {
		remedy := "add it to --alertmanager.config-file, or change the tenant field rules.alertmanager"
		if name == "default" {
			remedy = "set --alertmanager.url or --alertmanager.config-file on every node"
		}
		outcome := "cannot send"
		if len(WithAlertmanager(live, name)) > 0 {
			outcome = "must rely on other nodes to send"
		}
		o.warn(alarmRules, onNode(nodes[name][0], "grep ALERTMANAGER /etc/muster/muster.env"), "Alertmanager %q is not configured on %s, which %s the alerts of %s: %s",
			name, state.ShortList(nodes[name]), outcome, state.ShortList(tenants[name]), remedy)
	}
}
