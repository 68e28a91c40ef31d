package wire

import (
	"math/rand/v2"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestSendersAreFoundWhereverTheirLabelsStand(t *testing.T) {
	testkit.Long(t)
	random := rand.New(rand.NewPCG(1, 2))
	names := []string{"A", "__replica__", "app", "cluster", "pod", "zone"}
	for range 200 {
		order := random.Perm(len(names))
		g := &Grouping{ReplicaLabel: names[order[0]], ClusterLabels: []string{names[order[1]]}, Accept: func(s Sender) bool { return s.Name != "refused" }}
		var b Batch
		layout, series := NewLayout(Limits{Grouping: g}, &b), labels.NewBuilder(labels.FromStrings("__name__", "up"))
		for n := range 200 { // each series differs from the previous series in one label
			ls := series.Set(names[random.IntN(len(names))], []string{"", "a", "a", "ab", "refused"}[random.IntN(5)]).Labels()
			require.NoError(t, layout.Float(ls, 0, 1, 1))
			if who := g.SenderOf(ls); who.Name == "" || who.Group == "" || !g.Accept(who) {
				require.EqualValues(t, NoSender, b.Senders.Of[n])
			} else {
				require.Equal(t, who, b.Senders.List[b.Senders.Of[n]])
				ls = labels.NewBuilder(ls).Del(g.ReplicaLabel).Labels()
			}
			require.Equal(t, ls, b.Labels(b.Series[n], &labels.ScratchBuilder{}))
			require.Equal(t, ls.Hash(), b.Series[n].Hash)
		}
	}
}
