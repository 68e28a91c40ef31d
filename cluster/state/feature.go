package state

import (
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Feature is something that a cluster can do from a cluster version on. Its value is
// that version.
type Feature uint32

// The features, by the cluster version that brings them.
const (
	// NonFloatSamples lets members send each other histograms, not only floats.
	NonFloatSamples Feature = 2
	// Relabelling covers the relabelling rules of tenants, the label that splits requests
	// by tenant, and the choice for start timestamps. An older node would store what it
	// should drop, or store it under another tenant.
	Relabelling Feature = 2
	// Exemplars lets members send and read exemplars and metadata.
	Exemplars Feature = 2
	// LateSamples is the command that accepts late samples for a while, which the backlog
	// of an outage needs.
	LateSamples Feature = 3
	// QueryLimits are the settings that limit queries.
	QueryLimits Feature = 3
	// DelayedDeletion keeps the data of a deleted tenant for a while, so that the deletion
	// can be undone.
	DelayedDeletion Feature = 3
	// ArchivedBlocks keeps old blocks in a folder of their own, where older releases do
	// not look.
	ArchivedBlocks Feature = 3
	// SampleRateLeases lets the leader lease out parts of a tenant's samples per second. Before
	// this version each node enforces a fixed part of the limit.
	SampleRateLeases Feature = 3
	// SharedTokens lets several nodes join with one token.
	SharedTokens Feature = 3
	// PromptRepair gives a slot that lacks replicas another one while a past epoch of it is
	// open, which a silent store may hold open for long.
	PromptRepair Feature = 4
	// SpareCopies lets a store have a second custodian, and custodians report their stores.
	SpareCopies Feature = 4
	// Healing lets replicas compare what they have, and fetch what they lack from each other. The
	// slots of a node that is away for long go to others until it is back and lacks nothing.
	Healing Feature = 4
	// ExperimentalFunctions lets a tenant's queries use functions that are experimental.
	ExperimentalFunctions Feature = 4
	// SenderGroups stores one copy of what identical senders send.
	SenderGroups Feature = 4
	// DelayedRetention keeps the former retention in force for the deletion delay after it
	// was shortened.
	DelayedRetention Feature = 5
	// RecordedFills records in each group of senders until when standbys have stored samples.
	RecordedFills Feature = 5
	// AcceptedLosses lets an operator accept that samples are lost, so that queries succeed again.
	AcceptedLosses Feature = 5
	// Backfill gives closed epochs that lack copies targets, which replace custodians.
	Backfill Feature = 5
)

// Supports says whether all members support the feature.
func (s *clusterFacts) Supports(f Feature) bool { return s.Version() >= uint32(f) }

// CheckFeatures refuses a command that needs a feature which some member does not support
// yet. Apply does not ask this: the check happens before a command enters the log.
func CheckFeatures(st *State, cmd *clusterpb.Command) *clusterpb.Refusal {
	if st.Cluster() == nil {
		return nil
	}
	for _, r := range requirementsOf(cmd) {
		if !st.Supports(r.feature) {
			return Unsafe(r.field, "%s needs cluster version %d, and the cluster is at version %d: it rises a minute after every member runs a release that supports it",
				r.field, r.feature, st.Version())
		}
	}
	return nil
}

// requirement is a feature that a command needs, and the field because of which.
type requirement struct {
	feature Feature
	field   string
}

func requirementsOf(cmd *clusterpb.Command) []requirement {
	var out []requirement
	needs := func(f Feature, field string, used bool) {
		if used {
			out = append(out, requirement{f, field})
		}
	}
	spec := func(prefix string, s *clusterpb.TenantSpec) {
		needs(Relabelling, prefix+"relabel", s.GetRelabel() != nil)
		needs(Relabelling, prefix+"start_timestamps", s != nil && s.StartTimestamps != nil)
		needs(ExperimentalFunctions, prefix+"query.experimental_functions", s.GetQuery() != nil)
		needs(SenderGroups, prefix+"ha", s.GetHa() != nil)
	}
	settings := func(s *clusterpb.Settings) {
		if s == nil {
			return
		}
		needs(QueryLimits, "query_timeout", s.QueryTimeoutMs != nil)
		needs(QueryLimits, "query_samples", s.QuerySamples != nil)
		needs(QueryLimits, "query_concurrency", s.QueryConcurrency != nil)
		needs(DelayedDeletion, "deletion_delay", s.DeletionDelayMs != nil)
		needs(Relabelling, "split_tenant_label", s.GetSplitTenantLabel() != "")
		spec("tenant_defaults.", s.GetTenantDefaults())
	}
	switch c := cmd.GetChange().(type) {
	case *clusterpb.Command_UndeleteTenant, *clusterpb.Command_EndDeletionDelays, *clusterpb.Command_ReportPurge:
		needs(DelayedDeletion, "undelete", true)
	case *clusterpb.Command_UpdateMember:
		needs(Healing, "away", c.UpdateMember.Away != nil)
	case *clusterpb.Command_BeginMove:
		needs(Healing, "cause", c.BeginMove.GetCause() >= clusterpb.MoveCause_MOVE_RETURN)
	case *clusterpb.Command_ChooseSenders:
		needs(SenderGroups, "ha", true)
		needs(RecordedFills, "filled_until", slices.ContainsFunc(c.ChooseSenders.GetChoices(), func(one *clusterpb.SenderChoice) bool { return one.GetFilledUntilMs() != 0 }))
	case *clusterpb.Command_AcceptLoss:
		needs(AcceptedLosses, "accept-loss", true)
	case *clusterpb.Command_AssignTargets:
		needs(Backfill, "targets", true)
	case *clusterpb.Command_CreateToken:
		needs(SharedTokens, "uses", c.CreateToken.GetToken().GetUses() > 0)
	case *clusterpb.Command_DeleteTenant:
		needs(DelayedDeletion, "now", c.DeleteTenant.GetNow() || len(c.DeleteTenant.GetReplicas()) > 0)
	case *clusterpb.Command_PutTenant:
		spec("", c.PutTenant.GetSpec())
		needs(DelayedRetention, "now", c.PutTenant.GetNow())
	case *clusterpb.Command_PutSettings:
		settings(c.PutSettings.GetSettings())
		needs(DelayedRetention, "now", c.PutSettings.GetNow())
	case *clusterpb.Command_RestoreState:
		settings(c.RestoreState.GetSettings())
		for _, t := range c.RestoreState.GetTenants() {
			spec("", t.GetSpec())
		}
	}
	return out
}
