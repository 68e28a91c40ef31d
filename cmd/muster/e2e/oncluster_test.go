package e2e

import (
	"fmt"
	"testing"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

// onCluster runs a test on five nodes with three replicas. Each node holds three fifths of the
// slots, so that writes are forwarded and query results are merged, and two nodes are non-voters.
// Afterwards it audits the data on the nodes.
func onCluster(t *testing.T, story func(t *testing.T, b *bed), change ...func(*server.Config)) {
	t.Helper()
	onClusters(t, []int{5}, story, change...)
}

// onClusters is like onCluster but runs the test once for each given cluster size.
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

// TestStoriesOnOneCluster runs the scenarios that stop no node, one after another on the same five
// nodes with three replicas. Each scenario uses its own tenants.
func TestStoriesOnOneCluster(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := slottedBed(t, 5, 3, fewSlots)
		for _, s := range []struct {
			name string
			tell func(t *testing.T, b *bed)
		}{
			{"writes through every node are counted on every node", writesAreCountedOnEveryNode}, // this scenario must run first, because it counts across all tenants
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
