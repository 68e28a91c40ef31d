package layout

import (
	"encoding/json"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// ImportTarget is the tenant for which a client rewrites blocks.
type ImportTarget struct {
	Cluster     string           `json:"cluster"`
	Tenant      string           `json:"tenant"`
	Incarnation uint64           `json:"incarnation"`
	Labels      catalogue.Labels `json:"labels"`
	// LastFinal is Deletions.LastFinal, so that a node refuses a block to which a deletion was not applied.
	LastFinal uint64 `json:"last_final,omitzero"`
}

// MarshalJSON adds two constant fields. It is a remnant for 0.9.0, whose command and nodes check them.
func (t ImportTarget) MarshalJSON() ([]byte, error) {
	type fields ImportTarget
	return json.Marshal(struct {
		fields
		ExactNames bool `json:"exact_names"`
		BlockForms bool `json:"block_forms"`
	}{fields(t), true, true})
}

// ImportTargetOf returns a tenant's ImportTarget.
func ImportTargetOf(st *state.State, t *clusterpb.Tenant) ImportTarget {
	return ImportTarget{
		Cluster: st.Cluster().GetId(), Tenant: t.GetId(), Incarnation: t.GetIncarnation(),
		Labels:    catalogue.Labels{Tenant: st.Settings().GetTenantLabel(), Replica: st.Settings().GetReplicaLabel()},
		LastFinal: DeletionsOf(t).LastFinal(),
	}
}

// Source returns the tenant with its external labels.
func (t ImportTarget) Source() Source {
	return Source{Tenant: t.Tenant, Incarnation: t.Incarnation, Labels: labels.FromStrings(t.Labels.Tenant, t.Tenant, t.Labels.Replica, t.Cluster), ReplicaLabel: t.Labels.Replica}
}

// BlocksIn returns the readable blocks that overlap a window.
func (s Source) BlocksIn(w Window) []blockdir.Block {
	blocks, _ := tsdb.BlocksWithin(s.Dir, w.MinTime, w.MaxTime-1)
	return blocks
}

// LabelsFor returns the external labels of the tenant's blocks of a form.
func (s Source) LabelsFor(f exported.Form) labels.Labels {
	replica := catalogue.ReplicaFor(s.Labels.Get(s.ReplicaLabel), f)
	return labels.NewBuilder(s.Labels).Set(s.ReplicaLabel, replica).Labels()
}

// Source describes the local directory from which one tenant's blocks are uploaded.
type Source struct {
	Tenant      string
	Incarnation uint64
	// Dir contains the tenant's blocks; see tsdb.BlocksIn.
	Dir string
	// Labels are the external labels with which the tenant's blocks are uploaded. They must not be
	// empty.
	Labels labels.Labels
	// ReplicaLabel is the name of the label whose value is the cluster's ID.
	ReplicaLabel string
}

// Key returns the tenant and its incarnation.
func (s Source) Key() tsdb.Key { return tsdb.Key{Tenant: s.Tenant, Incarnation: s.Incarnation} }
