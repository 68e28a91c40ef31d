package state

import (
	"slices"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Feature is a capability that requires a minimum cluster version. Its value is that version.
type Feature uint32

// The features, ordered by the cluster version that introduces them.
const (
	// NonFloatSamples lets members send each other histograms, not only floats.
	NonFloatSamples Feature = 2
	// Relabelling enables tenants' relabelling rules, the label that splits requests by tenant, and
	// the start_timestamps setting. An older node would store samples that it should drop, or store
	// them under another tenant.
	Relabelling Feature = 2
	// Exemplars lets members send and read exemplars and metadata.
	Exemplars Feature = 2
	// LateSamples enables the command that temporarily accepts late samples, so that senders can
	// deliver their backlog after an outage.
	LateSamples Feature = 3
	// QueryLimits enables the settings that limit queries.
	QueryLimits Feature = 3
	// DelayedDeletion keeps the data of a deleted tenant for a while, so that the deletion
	// can be undone.
	DelayedDeletion Feature = 3
	// ArchivedBlocks keeps old blocks in a separate directory, which older releases do not read.
	ArchivedBlocks Feature = 3
	// SampleRateLeases lets the leader lease out parts of a tenant's samples per second. Before
	// this version each node enforces a fixed part of the limit.
	SampleRateLeases Feature = 3
	// SharedTokens lets several nodes join with one token.
	SharedTokens Feature = 3
	// PromptRepair lets an under-replicated slot get a new replica while one of its past epochs is
	// still open. An unresponsive store can keep an epoch open for a long time.
	PromptRepair Feature = 4
	// SpareCopies lets a second member (custodian) keep a copy of a departed store's data, and
	// makes custodians report which stores they keep.
	SpareCopies Feature = 4
	// Healing lets replicas compare their data and fetch missing samples from each other. The slots
	// of a node that is down for a long time move to other nodes until it has returned and caught
	// up.
	Healing Feature = 4
	// ExperimentalFunctions lets a tenant's queries use functions that are experimental.
	ExperimentalFunctions Feature = 4
	// SenderGroups enables HA deduplication, which stores one copy of the samples of redundant
	// senders.
	SenderGroups Feature = 4
	// DelayedRetention keeps the former retention in force for the deletion delay after it
	// was shortened.
	DelayedRetention Feature = 5
	// RecordedFills records, for each group of redundant HA senders, the time up to which samples
	// from standby senders were stored in place of missed scrapes.
	RecordedFills Feature = 5
	// BucketReads records raised retentions and reused tenant IDs, which determine the times that
	// queries read from the bucket.
	BucketReads Feature = 5
	// AcceptedLosses lets an operator accept that samples are lost, so that queries succeed again.
	AcceptedLosses Feature = 5
	// Copying brings the samples of under-replicated past epochs to additional stores (copy
	// targets). It replaces the older handover of a departing store's entire data to other members
	// (custodians).
	Copying Feature = 5
	// RestrictedTokens enables tenant tokens that only read or only write. An older node would
	// accept such a token for both.
	RestrictedTokens Feature = 5
	// BucketRetention enables the setting that limits how long a tenant's blocks stay in the bucket.
	BucketRetention Feature = 5
	// Shards lets a tenant use only some slots of its ring.
	Shards Feature = 5
	// PromotedAttributes enables the setting that promotes OTLP resource attributes to labels. An
	// older node would write the same data points to other series.
	PromotedAttributes Feature = 6
	// MovedSeries lets members ask each other which series are active, so that the series limit does not
	// refuse them after a change of shards.
	MovedSeries Feature = 6
	// Durability enables the setting that makes replicas fsync samples before they acknowledge them.
	Durability Feature = 6
	// RecoveredEpochs records the time that a cluster recovery lost as epochs, and lets returning nodes
	// report the stores and tenants of that time.
	RecoveredEpochs Feature = 6
	// Rulings lets repairs store the results of polls on conflicting values. An older node would take a
	// ruling for a second accepted value, and return the greater value as complete.
	Rulings Feature = 6
	// DeferredShards lets a change of a tenant's shards wait until the new slots are available.
	DeferredShards Feature = 6
	// TenantWindows records when each tenant had which out-of-order and future windows. An older node
	// would acknowledge any tenant's late samples within the widest window of all tenants.
	TenantWindows Feature = 6
	// DroppedBlocks lets nodes delete blocks for disk space before their retention ends. An older node
	// would mark query results without these blocks as complete.
	DroppedBlocks Feature = 6
	// ExactNames lets blocks in the bucket record the written names of renamed labels, in a reserved
	// label. An older node would return that label to tenants.
	ExactNames Feature = 6
	// BucketLosses records the times at which samples were destroyed before their upload.
	BucketLosses Feature = 6
	// DeletedSeries lets operators delete series. An older node would return their samples.
	DeletedSeries Feature = 6
	// BlockForms records the written names of renamed labels in block IDs instead of the reserved label of
	// ExactNames. An older node would have to guess these names.
	BlockForms Feature = 7
	// History enables the setting that makes nodes read the bucket without a Store Gateway.
	History Feature = 7
	// Rules enables recording and alerting rules, with their tenant fields and tokens.
	Rules Feature = 7
	// IgnoredLabels enables the setting that omits external labels from reads of the bucket.
	IgnoredLabels Feature = 7
	// PromotedScopes enables the tenant field that turns OTLP scopes into labels.
	PromotedScopes Feature = 7
	// ImportEvents gives each import an event and a number, by which it can be undone.
	ImportEvents Feature = 7
	// SharedOutages lets queries detect restored data directories. An older node does not report when it was running.
	SharedOutages Feature = 8
	// BucketClaims enables the record in the bucket that tells a cluster from its copies.
	BucketClaims Feature = 8
	// MissingBlocks lets an operator accept the loss of blocks in the bucket, and reopens an erasure when a block returns.
	MissingBlocks Feature = 8
	// PrunedTenants lets a file or a snapshot undelete the tenants that --prune has deleted.
	PrunedTenants Feature = 8
	// SampleArrivals lets members tell each other when tenants' samples arrive, so that rules can wait for late ones.
	SampleArrivals Feature = 8
	// ResultCache lets members send the stamps that validate cached query results, and enables the setting query_cache.
	ResultCache Feature = 8
	// MimirRuleFields lets rule files have the fields namespace and evaluation_delay. An older node cannot read them.
	MimirRuleFields Feature = 8
	// MergedBlocks lets nodes merge their local blocks. An older node would not finish an interrupted merge, and its
	// uploads would omit the votes of a member whose blocks are merged meanwhile.
	MergedBlocks Feature = 8
	// CoveredTenants lets a tenant token cover other tenants. An older node would refuse their series.
	CoveredTenants Feature = 8
	// WithdrawnLosses lets an operator withdraw the report of a missing block.
	WithdrawnLosses Feature = 9
	// NamedTokens lets a tenant token have a name, and record the token that it replaces.
	NamedTokens Feature = 9
	// KeptSplitLabel enables the setting keep_split_label. An older node would write to other series.
	KeptSplitLabel Feature = 9
	// SeriesRetention enables the tenant field series_retention, and the deletions that are its steps.
	SeriesRetention Feature = 9
	// MetricUse lets nodes claim that a metric is unused. An older node does not record its queries.
	MetricUse Feature = 9
	// CheckedExports lets an export skip unchanged times, and find the samples that pending deletions hide.
	CheckedExports Feature = 10
	// SplitMetadata records which metrics a shared sender writes to each tenant. An older node would return the records
	// as metadata.
	SplitMetadata Feature = 10
	// RuleOffsets enables the setting that is the default query_offset of a tenant's rule groups.
	RuleOffsets Feature = 10
	// NamedTemplates lets alerts define and call templates. An older node would not evaluate such a rule.
	NamedTemplates Feature = 10
	// IgnoredRuleFields lets rule files have fields of vmalert that have no effect. An older node cannot decode them.
	IgnoredRuleFields Feature = 10
	// Journal lets a node make writes durable through its journal. An older node would not replay it after a rollback.
	Journal Feature = 11
	// SafeDefaults enables the setting trusted_networks, and makes fsync the default durability.
	SafeDefaults Feature = 11
	// SourceLabels gives series the labels that keep their sources apart. An older node would write them without.
	SourceLabels Feature = 11
)

// Supports reports whether the cluster version enables the feature.
func (s *clusterFacts) Supports(f Feature) bool { return s.Version() >= uint32(f) }

// CheckFeatures refuses a command that needs a feature that the cluster version does not enable
// yet. It runs before a command enters the Raft log; Apply does not call it.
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

// requirement pairs a feature with the command field whose use requires that feature.
type requirement struct {
	feature Feature
	field   string
}

// requirements collects the features that a command uses.
type requirements []requirement

func (r *requirements) needs(f Feature, field string, used bool) {
	if used {
		*r = append(*r, requirement{f, field})
	}
}

func (r *requirements) spec(prefix string, s *clusterpb.TenantSpec) {
	r.needs(Relabelling, prefix+"relabel", s.GetRelabel() != nil)
	r.needs(Relabelling, prefix+"start_timestamps", s != nil && s.StartTimestamps != nil)
	r.needs(ExperimentalFunctions, prefix+"query.experimental_functions", s.GetQuery() != nil)
	r.needs(SenderGroups, prefix+"ha", s.GetHa() != nil)
	r.needs(BucketRetention, prefix+"bucket_retention", s != nil && s.BucketRetentionMs != nil)
	r.needs(SeriesRetention, prefix+"series_retention", s.GetSeriesRetention() != nil)
	r.needs(Shards, prefix+"shards", s != nil && s.Shards != nil)
	r.needs(Durability, prefix+"durability", s != nil && s.Durability != nil)
	r.needs(PromotedScopes, prefix+"otlp.promote_scope_metadata", scopeOption(s) != nil)
	r.needs(PromotedAttributes, prefix+"otlp.promote_resource_attributes", s.GetOtlp() != nil)
	r.needs(RuleOffsets, prefix+"rules.query_offset", s.GetRules() != nil && s.GetRules().QueryOffsetMs != nil)
	r.needs(SampleArrivals, prefix+"rules.max_sample_wait", s.GetRules() != nil && s.GetRules().MaxSampleWaitMs != nil)
	r.needs(Rules, prefix+"rules", s.GetRules() != nil)
	r.needs(Rules, prefix+"limits.rules", s.GetLimits() != nil && s.GetLimits().Rules != nil)
}

func (r *requirements) settings(s *clusterpb.Settings) {
	if s == nil {
		return
	}
	r.needs(QueryLimits, "query_timeout", s.QueryTimeoutMs != nil)
	r.needs(QueryLimits, "query_samples", s.QuerySamples != nil)
	r.needs(QueryLimits, "query_concurrency", s.QueryConcurrency != nil)
	r.needs(ResultCache, "query_cache", s.QueryCache != nil)
	r.needs(DelayedDeletion, "deletion_delay", s.DeletionDelayMs != nil)
	r.needs(IgnoredLabels, "ignored_external_labels", s.GetIgnoredExternalLabels() != nil)
	r.needs(History, "history", s.GetHistory() != "")
	r.needs(SafeDefaults, "trusted_networks", s.GetTrustedNetworks() != nil)
	r.needs(KeptSplitLabel, "keep_split_label", s.GetKeepSplitLabel())
	r.needs(Relabelling, "split_tenant_label", s.GetSplitTenantLabel() != "")
	r.spec("tenant_defaults.", s.GetTenantDefaults())
}

func requirementsOf(cmd *clusterpb.Command) (r requirements) {
	switch c := cmd.GetChange().(type) {
	case *clusterpb.Command_UndeleteTenant, *clusterpb.Command_EndDeletionDelays, *clusterpb.Command_ReportPurge:
		r.needs(DelayedDeletion, "undelete", true)
	case *clusterpb.Command_UpdateMember:
		r.needs(Healing, "away", c.UpdateMember.Away != nil)
	case *clusterpb.Command_BeginMove:
		r.needs(Healing, "cause", c.BeginMove.GetCause() >= clusterpb.MoveCause_MOVE_RETURN)
	case *clusterpb.Command_ChooseSenders:
		r.needs(SenderGroups, "ha", true)
		r.needs(RecordedFills, "filled_until", slices.ContainsFunc(c.ChooseSenders.GetChoices(), func(one *clusterpb.SenderChoice) bool { return one.GetFilledUntilMs() != 0 }))
	case *clusterpb.Command_ReportFormerState:
		r.needs(RecoveredEpochs, "reporting a former state", true)
	case *clusterpb.Command_AcceptLoss:
		r.needs(AcceptedLosses, "accept-loss", true)
		r.needs(MissingBlocks, "accepting the loss of blocks", c.AcceptLoss.GetBlocksMs() != 0)
		r.needs(WithdrawnLosses, "withdrawing a loss", changesWithdrawals(c.AcceptLoss))
	case *clusterpb.Command_ClaimBucket:
		r.needs(BucketClaims, "taking over the bucket", true)
	case *clusterpb.Command_AssignTargets:
		r.needs(Copying, "targets", true)
	case *clusterpb.Command_ConfirmFsync:
		r.needs(Durability, "durability", true)
	case *clusterpb.Command_DeleteSeries, *clusterpb.Command_ChangeDeletion:
		r.needs(DeletedSeries, "deleting series", true)
	case *clusterpb.Command_PutRules, *clusterpb.Command_SetEvaluators:
		r.needs(Rules, "evaluating rules", true)
	case *clusterpb.Command_RecordImport:
		r.needs(ImportEvents, "recording imports", true)
	case *clusterpb.Command_RecordUploads:
		r.needs(BucketLosses, "recording uploads", true)
	case *clusterpb.Command_DropBlocks:
		r.needs(DroppedBlocks, "dropping blocks", true)
	case *clusterpb.Command_FitShards:
		r.needs(Shards, "shards", true)
	case *clusterpb.Command_CreateToken:
		r.needs(SharedTokens, "uses", c.CreateToken.GetToken().GetUses() > 0)
	case *clusterpb.Command_CreateTenantToken:
		r.needs(NamedTokens, "name", isNamed(c.CreateTenantToken.GetToken()))
		r.needs(CoveredTenants, "also", CoversOthers(c.CreateTenantToken.GetToken()))
		r.needs(Rules, "access", TokenChangesRules(c.CreateTenantToken.GetToken()))
		r.needs(RestrictedTokens, "access", isRestricted(c.CreateTenantToken.GetToken()))
	case *clusterpb.Command_DeleteTenant:
		r.needs(DelayedDeletion, "now", c.DeleteTenant.GetNow() || len(c.DeleteTenant.GetReplicas()) > 0)
		r.needs(PrunedTenants, "pruned", c.DeleteTenant.GetPruned())
	case *clusterpb.Command_PutTenant:
		r.needs(PrunedTenants, "undelete", c.PutTenant.GetUndelete())
		r.spec("", c.PutTenant.GetSpec())
		r.needs(DelayedRetention, "now", c.PutTenant.GetNow())
	case *clusterpb.Command_PutSettings:
		r.settings(c.PutSettings.GetSettings())
		r.needs(DelayedRetention, "now", c.PutSettings.GetNow())
	case *clusterpb.Command_RestoreState:
		r.settings(c.RestoreState.GetSettings())
		for _, t := range c.RestoreState.GetTenants() {
			r.spec("", t.GetSpec())
			r.needs(PrunedTenants, "pruned", t.GetPruned() || t.GetUndelete())
			r.needs(NamedTokens, "tokens.name", slices.ContainsFunc(t.GetTokens(), isNamed))
			r.needs(CoveredTenants, "tokens.also", slices.ContainsFunc(t.GetTokens(), CoversOthers))
			r.needs(Rules, "restoring rules", t.GetRules() != nil)
			r.needs(Rules, "tokens.access", slices.ContainsFunc(t.GetTokens(), TokenChangesRules))
			r.needs(RestrictedTokens, "tokens.access", slices.ContainsFunc(t.GetTokens(), isRestricted))
		}
	}
	return r
}
