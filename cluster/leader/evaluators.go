package leader

import (
	"context"
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// evaluatorSilence is how long a silent member keeps its rule groups, in multiples of Timing.Fresh.
const evaluatorSilence = 5

// chooseEvaluators commits the members that evaluate rules.
func (l *Term) chooseEvaluators(ctx context.Context) error {
	if !l.Raft.State().HasRules() {
		return nil
	}
	f := l.gather()
	nodes := evaluatorsOf(f)
	if len(nodes) == 0 || slices.Equal(nodes, f.st.Cluster().GetEvaluators()) {
		return nil
	}
	return l.commit(ctx, &clusterpb.Command{Change: &clusterpb.Command_SetEvaluators{SetEvaluators: &clusterpb.SetEvaluators{Nodes: nodes}}})
}

// evaluatorsOf returns the sorted names of the members that should evaluate rules. A member that has just
// returned must wait, so that a flapping node does not keep moving groups, unless it is needed.
func evaluatorsOf(f *Facts) (nodes []string) {
	var waiting []string
	live := 0
	for _, m := range f.st.Members() {
		c, reported := f.contact(m)
		isEvaluator := slices.Contains(f.st.Cluster().GetEvaluators(), m.GetName())
		switch {
		case m.GetState() != clusterpb.MemberState_ACTIVE, reported && !c.Report.GetRuler().GetReady():
		case !reported || !f.heard.Live(m, f.now):
			if isEvaluator && f.now.Sub(f.heard.Heard(m)) < evaluatorSilence*f.timing.Fresh {
				nodes = append(nodes, m.GetName())
			}
		case isEvaluator || f.now.Sub(c.Since) >= f.timing.Spare:
			nodes = append(nodes, m.GetName())
			live++
		default:
			waiting = append(waiting, m.GetName())
		}
	}
	if live < 2 {
		nodes = append(nodes, waiting...)
		slices.Sort(nodes)
	}
	return nodes
}
