package admin

import "github.com/muster-metrics/muster/proto/clusterpb"

// haObject configures how a tenant's HA senders are identified and deduplicated. Deduplication is
// on unless Enabled is false.
type haObject struct {
	Enabled       *bool     `json:"enabled,omitempty"`
	ReplicaLabel  *string   `json:"replica_label,omitempty"`
	ClusterLabels []string  `json:"cluster_labels,omitempty"`
	Failover      *duration `json:"failover,omitempty"`
	MaxGroups     *int64    `json:"max_groups,omitempty"`
}

func haOf(o *clusterpb.HAOptions) *haObject {
	if o == nil {
		return nil
	}
	enabled := o.Enabled == nil || o.GetEnabled()
	return &haObject{
		Enabled: &enabled, ReplicaLabel: o.ReplicaLabel, ClusterLabels: o.GetClusterLabels(), Failover: durationOrNil(o.FailoverMs), MaxGroups: o.MaxGroups,
	}
}

// options converts the HA settings to their protobuf form. The prefix argument is their
// JSON path in the request body, for error messages.
func (o *haObject) options(prefix string) (*clusterpb.HAOptions, error) {
	if o == nil {
		return nil, nil //nolint:nilnil // an omitted field stays omitted.
	}
	if o.ClusterLabels != nil && len(o.ClusterLabels) == 0 {
		return nil, bad(prefix+"cluster_labels", "%scluster_labels is empty: specify a label that has the same value on both senders", prefix)
	}
	failover, err := o.Failover.milliseconds(prefix + "failover")
	enabled := o.Enabled == nil || *o.Enabled
	return &clusterpb.HAOptions{Enabled: &enabled, ReplicaLabel: o.ReplicaLabel, ClusterLabels: o.ClusterLabels, FailoverMs: failover, MaxGroups: o.MaxGroups}, err
}
