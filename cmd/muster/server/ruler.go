package server

import (
	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/api/querylimit"
	"github.com/muster-metrics/muster/api/rules"
	"github.com/muster-metrics/muster/cluster/arrivals"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/ruler"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/memory"
)

// minRuleConcurrency leaves room for other tenants' rules beside a slow rule.
const minRuleConcurrency = 8

// newArrivals builds the component that notices late and stopped senders.
func (n *Node) newArrivals() {
	n.arrivals = arrivals.New(arrivals.Config{
		Members: n.members,
		State:   n.Cluster.State,
		Now:     n.now,
		Leaderless: func() bool {
			_, known := n.Cluster.Leader()
			return !known
		},
		File:   n.DataDir.Join("arrivals.json"),
		Timing: n.cfg.Timing,
		Log:    n.component("arrivals"),
	})
	n.Reg.MustRegister(n.arrivals)
}

// newRuler builds the components that evaluate rules and send their alerts.
func (n *Node) newRuler() {
	log := n.component("rules")
	n.newNotifier()
	concurrency := func() int { return max(int(n.Cluster.State().QuerySettings().Concurrency), minRuleConcurrency) }
	n.ruleGate = querylimit.NewGate(concurrency)
	n.slowRuleGate = querylimit.NewGate(concurrency)
	n.Ruler = ruler.New(ruler.Config{
		Node:        n.cfg.Name,
		State:       n.Cluster.State,
		Barrier:     n.Cluster.Barrier,
		Now:         n.now,
		Ready:       n.Ready.Err,
		Reader:      prom.RuleReads{API: n.prom},
		Write:       n.ingest.WriteSamples,
		Notify:      n.notifier.Send,
		Admit:       n.ruleGate.Start,
		AdmitSlow:   n.slowRuleGate.Start,
		Arrivals:    n.arrivals,
		MemoryBytes: memory.Rules.Of(n.cfg.MemoryBudget),
		OutboxBytes: memory.RuleOutbox.Of(n.cfg.MemoryBudget),
		Timing:      n.cfg.Timing,
		Log:         log,
		Reg:         n.Reg,
	})
	n.Cluster.OnChange(func(consensus.Change) { n.Ruler.Wake() })
	n.prom.Rules = rules.New(n.Cluster, n.Ruler, n.members)
	n.prom.Rules.DeliveryFailure = n.notifier.Failure
	n.report.ruler = n.reportRuler
}

func (n *Node) reportRuler() *clusterpb.RulerStatus {
	status := n.Ruler.Report()
	status.Ready = n.Ready.Err() == nil && n.Ready.refusesWrites() == ""
	n.notifier.Report(status)
	return status
}
