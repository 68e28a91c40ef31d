package cli

import (
	"fmt"
	"testing"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

// onCluster runs a story on five nodes with three replicas: each node lacks two fifths of
// the slots, so that requests are forwarded and answers are merged, and two nodes do not
// vote. At the end it checks what the story has left on the nodes.
func onCluster(t *testing.T, story func(t *testing.T, b *bed), change ...func(*server.Config)) {
	t.Helper()
	onClusters(t, []int{5}, story, change...)
}

// onClusters is onCluster for stories that depend on the number of nodes.
func onClusters(t *testing.T, nodes []int, story func(t *testing.T, b *bed), change ...func(*server.Config)) {
	t.Helper()
	for _, n := range nodes {
		t.Run(fmt.Sprintf("%d nodes", n), func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				b := slottedBed(t, n, 3, fewSlots, change...)
				story(t, b)
				b.audit()
			})
		})
	}
}

// TestStoriesOnOneCluster tells the stories that stop no node, one after the other on the
// same five nodes with three replicas. Each story has tenants of its own.
func TestStoriesOnOneCluster(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 5, 3, fewSlots)
		for _, s := range []struct {
			name string
			tell func(t *testing.T, b *bed)
		}{
			{"writes through every node are counted on every node", writesAreCountedOnEveryNode}, // in all tenants that there are
			{"one bad sample among two thousand", oneBadSampleAmongTwoThousand},
			{"a conflicting value is refused and the others are stored", conflictingValueIsRefusedAndTheOthersAreStored},
			{"what vmagent sends is read back", whatVmagentSendsIsReadBack},
			{"Thanos routers forward in both forms", thanosRoutersForwardInBothForms},
			{"what the OpenTelemetry SDK sends is read back", whatTheOpenTelemetrySDKSendsIsReadBack},
			{"exponential histograms are read back as native", exponentialHistogramsAreReadBackAsNative},
			{"OpenTelemetry counters were zero when they began", openTelemetryCountersWereZeroWhenTheyBegan},
			{"exemplars and metadata of OTLP are read back", exemplarsAndMetadataOfOTLPAreReadBack},
			{"an OTLP sender is told what is rejected", anOTLPSenderIsToldWhatIsRejected},
			{"rules and a label that splits", rulesAndALabelThatSplits},
			{"limits hold over the whole cluster", limitsHold},
			{"a hard ring keeps its tenants on its nodes", hardRingKeepsItsTenantsOnItsNodes},
		} {
			t.Log("story:", s.name)
			s.tell(t, b)
		}
		b.audit()
	})
}
