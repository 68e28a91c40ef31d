package state

import (
	"cmp"

	iradix "github.com/hashicorp/go-immutable-radix/v2"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/limits"
)

// TenantConfig is the settings of a tenant with all defaults filled in.
type TenantConfig struct {
	// Retention is the effective retention in milliseconds; 0 means unlimited. After the retention
	// is shortened, the previous value stays effective until the deletion delay has passed.
	Retention int64
	// ConfiguredRetention is the retention that the operator has set.
	ConfiguredRetention int64
	// BucketRetention is how long blocks stay in the bucket, in milliseconds; 0 means for ever. The
	// value is never shorter than Retention, because nodes rely on the bucket's copy of their blocks. Like
	// Retention, it keeps its previous value until the deletion delay has passed.
	BucketRetention int64
	// ConfiguredBucketRetention is the bucket retention that the operator has set.
	ConfiguredBucketRetention int64
	// delayedBucketRetention is BucketRetention before it is raised to Retention.
	delayedBucketRetention int64
	// OutOfOrderWindow is how far out of order samples may arrive, in milliseconds. It is at least
	// ten minutes.
	OutOfOrderWindow int64
	// FutureWindow is how far in the future a sample's timestamp may be, in milliseconds. 0 refuses
	// all samples with future timestamps.
	FutureWindow int64
	// Shards is the number of slots that the tenant's series use, or ShardsAll or ShardsAuto. The
	// tenant's route has the number in force.
	Shards int64
	// Durability is DurabilityWrite or DurabilityFsync.
	Durability string
	// ZeroSamples is true if start timestamps are stored as zero-valued samples.
	ZeroSamples bool
	// ExperimentalFunctions is true if queries may use experimental PromQL functions.
	ExperimentalFunctions bool
	Limits                limits.Values
	// Relabel holds the tenant's relabelling rules, or nil. The pointer only changes when the rules
	// do.
	Relabel *clusterpb.RelabelRules
	// PromotedAttributes lists the OTLP resource attributes that become labels.
	PromotedAttributes []string
	// PromoteScopes is true if OTLP scopes become labels.
	PromoteScopes bool
}

// minOutOfOrder is the smallest out-of-order window. It allows for the lag between two senders of
// the same series.
const minOutOfOrder = 10 * minute

// Tenant returns the tenant with the given ID, or nil.
func (s *tenantSet) Tenant(id string) *clusterpb.Tenant {
	t, _ := s.tenants.Get([]byte(id))
	return t
}

// TenantCount is the number of tenants.
func (s *tenantSet) TenantCount() int { return s.tenants.Len() }

// WalkTenants calls f with each tenant whose id comes after the given one, in
// byte order, until f returns false. "" begins at the first.
func (s *tenantSet) WalkTenants(after string, f func(*clusterpb.Tenant) bool) {
	walk(s.tenants, []byte(after+"\x00"), f)
}

// walk calls f with each object of a tree from a key on, in the order of the keys, until f
// returns false.
func walk[M any](t *iradix.Tree[M], from []byte, f func(M) bool) {
	it := t.Root().Iterator()
	it.SeekLowerBound(from)
	for _, m, ok := it.Next(); ok; _, m, ok = it.Next() {
		if !f(m) {
			return
		}
	}
}

// listFrom returns a tree's objects in key order, starting at the given key.
func listFrom[M any](t *iradix.Tree[M], from []byte) []M {
	var out []M
	walk(t, from, func(m M) bool {
		out = append(out, m)
		return true
	})
	return out
}

// Tombstone returns the record of a tenant's deletion. It returns nil if the tenant was not deleted
// or was recreated, or if the tombstone has expired.
func (s *tenantSet) Tombstone(id string) *clusterpb.Tombstone {
	t, _ := s.tombstones.Get([]byte(id))
	return t
}

// TombstoneCount is the number of tombstones.
func (s *tenantSet) TombstoneCount() int { return s.tombstones.Len() }

// WalkTombstones calls f with each tombstone, by tenant id, until f returns
// false.
func (s *tenantSet) WalkTombstones(f func(*clusterpb.Tombstone) bool) { walk(s.tombstones, nil, f) }

// TenantByToken returns the tenant that has a token with the given SHA-256 hash, or nil.
func (s *tenantSet) TenantByToken(hash []byte) *clusterpb.Tenant {
	id, ok := s.tenantHashes.Get(hash)
	if !ok {
		return nil
	}
	return s.Tenant(id)
}

// DeletedByToken returns the tombstone of the deleted tenant that had a token with the given hash,
// or nil.
func (s *tenantSet) DeletedByToken(hash []byte) *clusterpb.Tombstone {
	id, ok := s.tenantHashes.Get(hash)
	if !ok || s.Tenant(id) != nil {
		return nil
	}
	return s.Tombstone(id)
}

// TenantConfig resolves a tenant's settings. Each field comes from the tenant, the cluster's tenant
// defaults or the built-in default, in that order. A nil tenant gets the defaults.
func (s *State) TenantConfig(t *clusterpb.Tenant) TenantConfig {
	c := resolveConfig(t.GetSpec(), s.settings.GetTenantDefaults())
	c.ConfiguredRetention, c.Shards = c.Retention, s.shardsSetting(t)
	c.Retention = longestInForce(c.Retention, s.formerRetentions(t))
	c.delayedBucketRetention = longestInForce(c.ConfiguredBucketRetention, s.formerBucketRetentions(t))
	c.BucketRetention = longerRetention(c.delayedBucketRetention, c.Retention)
	return c
}

func resolveConfig(spec, defaults *clusterpb.TenantSpec) TenantConfig {
	if spec == nil {
		spec = &clusterpb.TenantSpec{}
	}
	if defaults == nil {
		defaults = &clusterpb.TenantSpec{}
	}
	c := TenantConfig{
		Retention:        firstSet(15*Day, spec.RetentionMs, defaults.RetentionMs),
		OutOfOrderWindow: firstSet(2*hour, spec.OutOfOrderWindowMs, defaults.OutOfOrderWindowMs),
		FutureWindow:     firstSet(10*minute, spec.FutureWindowMs, defaults.FutureWindowMs),
		Limits:           limits.Resolve(spec.GetLimits(), defaults.GetLimits()),
	}
	c.Limits.SeriesPerMetric = limits.ResolvePerMetric(spec.GetSeriesPerMetric(), defaults.GetSeriesPerMetric())
	c.ConfiguredBucketRetention = firstSet(0, spec.BucketRetentionMs, defaults.BucketRetentionMs)
	if c.Relabel = spec.GetRelabel(); c.Relabel == nil {
		c.Relabel = defaults.GetRelabel()
	}
	c.setOTLP(spec, defaults)
	c.Durability = cmp.Or(spec.GetDurability(), defaults.GetDurability(), DurabilityWrite)
	starts := spec.StartTimestamps
	if starts == nil {
		starts = defaults.StartTimestamps
	}
	c.ZeroSamples = starts != nil && *starts == clusterpb.StartTimestamps_START_ZERO_SAMPLES
	for _, q := range []*clusterpb.QueryOptions{defaults.GetQuery(), spec.GetQuery()} {
		if q != nil && q.ExperimentalFunctions != nil {
			c.ExperimentalFunctions = q.GetExperimentalFunctions()
		}
	}
	// Enforce a minimum out-of-order window, because it also limits how far one sender of a series
	// may lag behind another.
	c.OutOfOrderWindow = max(c.OutOfOrderWindow, minOutOfOrder)
	return c
}

// window returns the maximum distance between a sample's timestamp and its write time, in
// milliseconds.
func (c TenantConfig) window() int64 { return c.OutOfOrderWindow + c.FutureWindow }

// firstSet returns the first non-nil value, or the default if all are nil.
func firstSet[T any](otherwise T, values ...*T) T {
	for _, v := range values {
		if v != nil {
			return *v
		}
	}
	return otherwise
}

// TenantStateText returns a tenant state's name as used in the CLI and the API.
func TenantStateText(s clusterpb.TenantState) string {
	if s == clusterpb.TenantState_TENANT_SUSPENDED {
		return "suspended"
	}
	return "active"
}

// The values of the durability setting: a replica acknowledges samples after it has written them to
// its WAL, or after it has also fsynced the WAL.
const (
	DurabilityWrite = "write"
	DurabilityFsync = "fsync"
)

// fsyncRevision returns the revision that all members must use before a tenant's samples count as
// fsynced. The changes that a cluster recovery lost may have turned the setting off.
func fsyncRevision(st *State, t *clusterpb.Tenant) uint64 {
	revision := t.GetFsync().GetRevision()
	if lost := st.Cluster().GetLostHistory(); len(lost) > 0 {
		revision = max(revision, lost[len(lost)-1].GetBefore())
	}
	return revision
}

// FsyncSince returns the time, in Unix milliseconds, from which every replica has fsynced the tenant's
// samples before acknowledging them. It returns false if there is no such time.
func FsyncSince(st *State, t *clusterpb.Tenant) (ms int64, ok bool) {
	if f := t.GetFsync(); f != nil && f.GetConfirmed() >= fsyncRevision(st, t) {
		return f.GetSinceMs(), true
	}
	return 0, false
}

// CanConfirmFsync reports whether a ConfirmFsync command for a revision would change the tenant.
func CanConfirmFsync(st *State, t *clusterpb.Tenant, through uint64) bool {
	_, confirmed := FsyncSince(st, t)
	return t.GetFsync() != nil && !confirmed && fsyncRevision(st, t) <= through
}

// SurvivesPowerCut reports whether a store kept all of the tenant's acknowledged samples in a power cut,
// given the time of the store's last periodic fsync in Unix milliseconds.
func SurvivesPowerCut(st *State, t *clusterpb.Tenant, syncedMs int64) bool {
	since, ok := FsyncSince(st, t)
	return ok && (since < syncedMs || t.GetFsync().GetConfirmed() == t.GetIncarnation())
}

// The values of the start_timestamps setting.
const (
	StartTimestampsIgnore      = "ignore"
	StartTimestampsZeroSamples = "zero_samples"
)

// StartTimestampsText returns the name of a start_timestamps value, or "" if it is unknown.
func StartTimestampsText(s clusterpb.StartTimestamps) string {
	switch s {
	case clusterpb.StartTimestamps_START_IGNORE:
		return StartTimestampsIgnore
	case clusterpb.StartTimestamps_START_ZERO_SAMPLES:
		return StartTimestampsZeroSamples
	default:
		return ""
	}
}

// Purge returns the task of marking a deleted tenant's bucket blocks for deletion, or nil if there
// is none.
func (s *tenantSet) Purge(tenant string) *clusterpb.Purge {
	p, _ := s.purges.Get([]byte(tenant))
	return p
}

// WalkPurges calls f with each task of marking a deleted tenant's bucket blocks for deletion, in
// order of tenant ID, until f returns false.
func (s *tenantSet) WalkPurges(f func(*clusterpb.Purge) bool) { walk(s.purges, nil, f) }

// DefaultDeletionDelay is how long a tenant's deletion can be undone by default, in milliseconds.
const DefaultDeletionDelay = Day

// DeletionDelay returns how long a tenant's deletion can be undone, in milliseconds.
func (s *settingsValue) DeletionDelay() int64 {
	if s.settings == nil {
		return DefaultDeletionDelay
	}
	return firstSet(DefaultDeletionDelay, s.settings.DeletionDelayMs)
}

// TenantWithData returns the tenant with the given ID if it is live, or deleted but still
// restorable. Otherwise it returns nil.
func (s *tenantSet) TenantWithData(id string) *clusterpb.Tenant {
	if t := s.Tenant(id); t != nil {
		return t
	}
	return s.Tombstone(id).GetKept()
}

// WalkTenantsWithData calls f with each tenant whose data the nodes keep.
func (s *tenantSet) WalkTenantsWithData(f func(*clusterpb.Tenant)) {
	s.WalkTenants("", func(t *clusterpb.Tenant) bool {
		f(t)
		return true
	})
	s.WalkTombstones(func(ts *clusterpb.Tombstone) bool {
		if ts.GetKept() != nil {
			f(ts.GetKept())
		}
		return true
	})
}

// HasExpiredDeletion reports whether any deleted tenant's deletion delay has passed at time now, so
// that its data can be removed.
func (s *tenantSet) HasExpiredDeletion(now int64) bool { return len(s.expiredDeletions(now)) > 0 }

func (s *tenantSet) expiredDeletions(now int64) (over []*clusterpb.Tombstone) {
	for ts := range s.WalkTombstones {
		if ts.GetKept() != nil && ts.GetUntilMs() <= now {
			over = append(over, ts)
		}
	}
	return over
}

// RetainsForever reports whether any tenant has unlimited local retention.
func (s *State) RetainsForever() (forever bool) {
	s.WalkTenantsWithData(func(t *clusterpb.Tenant) { forever = forever || s.TenantConfig(t).Retention == 0 })
	return forever
}

// LongestRetention returns the longest finite local retention among the tenants and the cluster
// default, in milliseconds. Closed epochs are kept for that long plus one day.
func (s *State) LongestRetention() int64 {
	longest := s.TenantConfig(nil).Retention
	s.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		if t.GetSpec() != nil || t.GetFormerRetention() != nil {
			longest = max(longest, s.TenantConfig(t).Retention)
		}
	})
	return longest
}
