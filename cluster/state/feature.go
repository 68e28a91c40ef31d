package state

import (
	"cmp"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Feature is a capability that requires a minimum cluster version. Its value is that version.
type Feature uint32

// The features that wait for the last node of the previous release.
const (
	// Journal lets a node make writes durable through its journal. An older node would not replay it after a rollback.
	Journal Feature = 11
	// SafeDefaults enables the setting trusted_networks, and makes fsync the default durability.
	SafeDefaults Feature = 11
	// SourceLabels gives series the labels that keep their sources apart. An older node would write them without.
	SourceLabels Feature = 11
	// MigratedCustody lets a node remove the blocks in adopted/ that its tenants have. An older node would miss them after a rollback.
	MigratedCustody Feature = 11
	// PackedBlocks lets a node pack its old blocks. An older node could not read them after a rollback.
	PackedBlocks Feature = 11
	// Folding enables the setting query_folding, and folds on the members.
	Folding Feature = 11
	// SharedTenants enables tokens that are bound to labels or cover all tenants, series_per_metric and rules.also. An older
	// node would ignore them.
	SharedTenants Feature = 11
	// featureUnhashedTexts leaves events and the texts of refusals out of State.Hash.
	featureUnhashedTexts Feature = 11
)

// The features up to ServedVersion that change what old entries of the log mean. Other packages may assume them.
const (
	// featureLateSamples enables the command that temporarily accepts late samples, so that senders can
	// deliver their backlog after an outage.
	featureLateSamples Feature = 3
	// featureDelayedDeletion keeps the data of a deleted tenant for a while, so that the deletion
	// can be undone.
	featureDelayedDeletion Feature = 3
	// featurePromptRepair lets an under-replicated slot get a new replica while one of its past epochs is
	// still open. An unresponsive store can keep an epoch open for a long time.
	featurePromptRepair Feature = 4
	// featureHealing lets replicas compare their data and fetch missing samples from each other. The slots
	// of a node that is down for a long time move to other nodes until it has returned and caught
	// up.
	featureHealing Feature = 4
	// featureDelayedRetention keeps the former retention in force for the deletion delay after it
	// was shortened.
	featureDelayedRetention Feature = 5
	// featureBucketReads records raised retentions and reused tenant IDs, which determine the times that
	// queries read from the bucket.
	featureBucketReads Feature = 5
	// featureCopying brings the samples of under-replicated past epochs to additional stores (copy
	// targets). It replaces the older handover of a departing store's entire data to other members
	// (custodians).
	featureCopying Feature = 5
	// featureRecoveredEpochs records the time that a cluster recovery lost as epochs, and lets returning nodes
	// report the stores and tenants of that time.
	featureRecoveredEpochs Feature = 6
	// featureDeferredShards lets a change of a tenant's shards wait until the new slots are available.
	featureDeferredShards Feature = 6
	// featureTenantWindows records when each tenant had which out-of-order and future windows.
	featureTenantWindows Feature = 6
	// featureMissingBlocks lets an operator accept the loss of blocks in the bucket, and reopens an erasure when a block returns.
	featureMissingBlocks Feature = 8
)

// Supports reports whether the cluster version enables the feature.
func (s *clusterFacts) Supports(f Feature) bool { return s.Version() >= uint32(f) }

// CheckFeatures refuses a command that the cluster version does not allow yet. It runs before a command enters the
// Raft log; Apply does not call it.
func CheckFeatures(st *State, cmd *clusterpb.Command) *clusterpb.Refusal {
	if st.IsHeld() && !endsHold(cmd) {
		return Unsafe("", "%s", st.HoldReason())
	}
	if f, field := requirementOf(cmd); st.Cluster() != nil && !st.Supports(f) {
		return Unsafe(field, "%s needs cluster version %d, and the cluster is at version %d: it rises a minute after every member runs a release that supports it",
			field, f, st.Version())
	}
	return nil
}

// requirementOf returns the newest feature above ServedVersion that a command uses and the field that uses it, or 0.
func requirementOf(cmd *clusterpb.Command) (f Feature, field string) {
	switch s := cmp.Or(cmd.GetPutSettings().GetSettings(), cmd.GetRestoreState().GetSettings()); {
	case s.GetTrustedNetworks() != nil:
		return SafeDefaults, "trusted_networks"
	case s != nil && s.QueryFolding != nil:
		return Folding, "query_folding"
	}
	specs := []*clusterpb.TenantSpec{cmd.GetPutTenant().GetSpec(), cmd.GetPutSettings().GetSettings().GetTenantDefaults(), cmd.GetRestoreState().GetSettings().GetTenantDefaults()}
	tokens := []*clusterpb.TenantToken{cmd.GetCreateTenantToken().GetToken()}
	for _, t := range cmd.GetRestoreState().GetTenants() {
		specs = append(specs, t.GetSpec())
		tokens = append(tokens, t.GetTokens()...)
	}
	if field := sharingField(specs, tokens); field != "" {
		return SharedTenants, field
	}
	return 0, ""
}

// sharingField returns a field that needs SharedTenants, or "".
func sharingField(specs []*clusterpb.TenantSpec, tokens []*clusterpb.TenantToken) string {
	for _, spec := range specs {
		switch {
		case spec.GetSeriesPerMetric() != nil:
			return "series_per_metric"
		case len(spec.GetRules().GetAlso()) > 0:
			return "rules.also"
		}
	}
	for _, token := range tokens {
		switch {
		case len(token.GetLabels()) > 0:
			return "labels"
		case token.GetMatch() != "":
			return "match"
		case CoversAll(token):
			return "also"
		}
	}
	return ""
}
