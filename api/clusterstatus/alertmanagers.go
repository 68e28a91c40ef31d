package clusterstatus

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// alertmanagerWarningAfter outlasts the restart of an Alertmanager.
	alertmanagerWarningAfter = time.Minute
	alertmanagerProblemAfter = 5 * time.Minute
)

// WithAlertmanager returns the live nodes whose configuration has a section.
func WithAlertmanager(healths []*clusterpb.Health, section string) (nodes []string) {
	for _, h := range healths {
		if alive(h) && slices.Contains(h.GetReport().GetRuler().GetAlertmanagers(), section) {
			nodes = append(nodes, h.GetReport().GetNode())
		}
	}
	return nodes
}

// failedProbes holds the reports about one section, by node.
type failedProbes map[string]*clusterpb.UnreachableAlertmanager

func (o *Status) addUnreachableAlertmanagers(live []*clusterpb.Health) {
	const maxNames = 3
	sections := map[string]failedProbes{}
	for _, h := range live {
		for _, u := range h.GetReport().GetRuler().GetUnreachable() {
			if sections[u.GetSection()] == nil {
				sections[u.GetSection()] = failedProbes{}
			}
			sections[u.GetSection()][h.GetReport().GetNode()] = u
		}
	}
	o.addFailedProbes(live, "default", sections["default"])
	delete(sections, "default")
	names := slices.Sorted(maps.Keys(sections))
	for _, name := range names[:min(len(names), maxNames)] {
		o.addFailedProbes(live, name, sections[name])
	}
}

// addFailedProbes reports the longest failure, so that the restart of one node does not hide an outage.
func (o *Status) addFailedProbes(live []*clusterpb.Health, section string, failed failedProbes) {
	nodes := slices.Sorted(maps.Keys(failed))
	var node string
	relayed := 0
	for _, name := range nodes {
		if failed[name].GetFailingMs() > failed[node].GetFailingMs() {
			node = name
		}
		if failed[name].GetRelayed() {
			relayed++
		}
	}
	lasted := time.Duration(failed[node].GetFailingMs()/1000) * time.Second
	if lasted < alertmanagerWarningAfter {
		return
	}
	failure := "has been unreachable from"
	if failed[node].GetRefused() {
		failure = "has refused the requests of"
	}
	everywhere := relayed == 0 && len(nodes) >= len(WithAlertmanager(live, section))
	who := state.ShortList(nodes)
	outcome := ""
	switch {
	case everywhere:
		who = "every node"
		outcome = ", so no alert arrives"
	case relayed == len(nodes):
		outcome = ", so other nodes send the alerts"
	}
	text := fmt.Sprintf("Alertmanager %q %s %s for %s%s; check it, and its URL and credentials on %s: %s",
		section, failure, who, lasted, outcome, node, quoteForAlarm(failed[node].GetError()))
	if everywhere && section == "default" && lasted >= alertmanagerProblemAfter {
		o.problem(alarmAlertmanager, readLog(node), "%s", text)
		return
	}
	o.warn(alarmRules, readLog(node), "%s", text)
}

func (clusterView) checkAlertmanager() check {
	return result("alertmanager", "", nil, "start the Alertmanager, or correct --alertmanager.url or --alertmanager.config-file")
}
