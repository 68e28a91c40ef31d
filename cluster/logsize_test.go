package cluster

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestLargeRuleFilesDoNotAccumulateInTheLog(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.SnapshotThreshold, b.timing.TrailingLogs = 1024, 2048
		b.cluster(3, entry.InitRequest{})
		b.settled()
		b.voters(3)
		leader := b.leader()
		absent := b.nodes[0]
		if absent == leader {
			absent = b.nodes[1]
		}
		absent.stop()
		created := leader.propose(clustertest.PutTenant("a")).GetRevision()
		put := func(times int) {
			for i := range times {
				file := &clusterpb.RuleFile{Namespace: "n", Text: strings.Repeat("#", 1_000_000+i)}
				leader.propose(&clusterpb.Command{Change: &clusterpb.Command_PutRules{PutRules: &clusterpb.PutRules{Tenant: "a", Files: []*clusterpb.RuleFile{file}}}})
			}
		}
		isCompacted := func() bool {
			first, err := leader.node.raft.Engine().Store.Logs.FirstIndex()
			require.NoError(t, err)
			return first > created
		}
		put(15)
		require.False(t, isCompacted())
		put(3)
		testkit.Until(t, "the log is compacted", isCompacted)
		absent.start()
		leader.restart()
		b.agree()
		require.Len(t, absent.node.State().RuleFile("a", "n").GetText(), 1_000_002)
	})
}
