package state

import (
	"testing"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// The label is taken away then, and each value of it is a group that prefers itself: all clusters write one series.
func TestStrangerTheReplicaLabelIsNoClusterLabelByDefaultEither(t *testing.T) {
	for name, o := range map[string]*clusterpb.HAOptions{
		"replica_label":  {ReplicaLabel: new("cluster")},
		"cluster_labels": {ClusterLabels: []string{"cluster", "__replica__"}},
	} {
		t.Run(name, func(t *testing.T) {
			newCluster(t, 1, 1).refused(clusterpb.Refusal_INVALID, "ha.cluster_labels", &clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Ha: o}})
		})
	}
}
