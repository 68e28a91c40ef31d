package state

import (
	"fmt"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// ShorterRetention reports whether retention a is shorter than b. 0 is unlimited.
func ShorterRetention(a, b int64) bool { return a != 0 && (b == 0 || a < b) }

func longerRetention(a, b int64) int64 {
	if ShorterRetention(a, b) {
		return b
	}
	return a
}

// longestInForce returns the longest of a configured retention and the former retentions.
func longestInForce(retention int64, formers [2]*clusterpb.FormerRetention) int64 {
	for _, former := range formers {
		if former != nil {
			retention = longerRetention(retention, former.GetRetentionMs())
		}
	}
	return retention
}

// EventualBucketRetention returns the value of BucketRetention once all delays have passed.
func (c TenantConfig) EventualBucketRetention() int64 {
	return longerRetention(c.ConfiguredBucketRetention, c.ConfiguredRetention)
}

// formerRetentions returns the longer retentions that stay in force for a while after being
// shortened: the tenant's own and, if it uses the default retention, the default. Each may be nil.
func (s *State) formerRetentions(t *clusterpb.Tenant) [2]*clusterpb.FormerRetention {
	if spec := t.GetSpec(); spec != nil && spec.RetentionMs != nil {
		return [2]*clusterpb.FormerRetention{t.GetFormerRetention()}
	}
	return [2]*clusterpb.FormerRetention{t.GetFormerRetention(), s.settings.GetFormerRetention()}
}

// formerBucketRetentions is like formerRetentions, for the bucket retention.
func (s *State) formerBucketRetentions(t *clusterpb.Tenant) [2]*clusterpb.FormerRetention {
	if spec := t.GetSpec(); spec != nil && spec.BucketRetentionMs != nil {
		return [2]*clusterpb.FormerRetention{t.GetFormerBucketRetention()}
	}
	return [2]*clusterpb.FormerRetention{t.GetFormerBucketRetention(), s.settings.GetFormerBucketRetention()}
}

// BucketRetentionDelayedUntil is like RetentionDelayedUntil, for the bucket retention. A former local
// retention also delays the bucket retention if it is the longer of the two.
func (s *State) BucketRetentionDelayedUntil(t *clusterpb.Tenant) (until int64) {
	eventual := s.TenantConfig(t).EventualBucketRetention()
	for _, formers := range [][2]*clusterpb.FormerRetention{s.formerRetentions(t), s.formerBucketRetentions(t)} {
		for _, former := range formers {
			if former != nil && ShorterRetention(eventual, former.GetRetentionMs()) {
				until = max(until, former.GetUntilMs())
			}
		}
	}
	return until
}

// BucketLimit returns the time at or before which a tenant's blocks must end to be deleted from the
// bucket, or 0 if none may be deleted. Times are in Unix milliseconds. A recovery of the cluster may
// have lost a change that raised the retention, so it suspends deletions for the deletion delay.
func (s *State) BucketLimit(t *clusterpb.Tenant, now int64) int64 {
	retention := s.TenantConfig(t).BucketRetention
	if t == nil || retention == 0 {
		return 0
	}
	for _, lost := range s.cluster.GetLostHistory() {
		if now < lost.GetTimeMs()+s.DeletionDelay() {
			return 0
		}
	}
	return max(now-retention, 0)
}

// RetentionDelayedUntil returns when the configured retention of a tenant takes effect, in Unix
// milliseconds; 0 if it is in force. A nil tenant stands for the default retention.
func (s *State) RetentionDelayedUntil(t *clusterpb.Tenant) (until int64) {
	for _, former := range s.formerRetentions(t) {
		until = max(until, former.GetUntilMs())
	}
	return until
}

// retentionValues holds a local or bucket retention as configured and as currently in force.
type retentionValues struct{ configured, inForce int64 }

func (c TenantConfig) local() retentionValues {
	return retentionValues{c.ConfiguredRetention, c.Retention}
}

func (c TenantConfig) bucket() retentionValues {
	return retentionValues{c.ConfiguredBucketRetention, c.delayedBucketRetention}
}

// delayRetention returns the previous, longer retention that stays in force for the deletion delay
// after a change, or nil. Its arguments are the retention before the change, the retention after it
// (without any delayed retention), and the retention that was already being kept in force.
func (e *edit) delayRetention(was, is retentionValues, held *clusterpb.FormerRetention, now bool) *clusterpb.FormerRetention {
	switch {
	case !e.next.Supports(featureDelayedRetention) || now || !ShorterRetention(is.configured, was.inForce):
		return nil
	case is.configured == was.configured && (is.inForce == was.inForce || held != nil && held.GetRetentionMs() == was.inForce):
		return held // the retention did not change
	case e.next.DeletionDelay() == 0:
		return nil
	}
	return &clusterpb.FormerRetention{RetentionMs: was.inForce, UntilMs: e.timeMs + e.next.DeletionDelay()}
}

// HasExpiredRetentionDelay reports whether the delay of any shortened retention has passed at time
// now. It walks all tenants.
func (s *State) HasExpiredRetentionDelay(now int64) bool {
	found := hasExpiredDelay(s.settings, now)
	s.WalkTenants("", func(t *clusterpb.Tenant) bool {
		found = found || hasExpiredDelay(t, now)
		return !found
	})
	return found
}

// retentionHolder is a tenant or the settings.
type retentionHolder interface {
	GetFormerRetention() *clusterpb.FormerRetention
	GetFormerBucketRetention() *clusterpb.FormerRetention
}

func hasExpiredDelay(h retentionHolder, now int64) bool {
	return isOver(h.GetFormerRetention(), now) || isOver(h.GetFormerBucketRetention(), now)
}

func clearExpired(now int64, formers ...**clusterpb.FormerRetention) {
	for _, former := range formers {
		if isOver(*former, now) {
			*former = nil
		}
	}
}

func isOver(former *clusterpb.FormerRetention, now int64) bool {
	return former != nil && former.GetUntilMs() <= now
}

// endRetentionDelays puts shortened retentions into effect once their delay has passed.
func endRetentionDelays(e *edit) {
	if !e.next.HasExpiredRetentionDelay(e.timeMs) {
		return
	}
	tenants := e.replaceTenants(func(t *clusterpb.Tenant) *clusterpb.Tenant {
		if !hasExpiredDelay(t, e.timeMs) {
			return nil
		}
		next := copyOf(t)
		clearExpired(e.timeMs, &next.FormerRetention, &next.FormerBucketRetention)
		return next
	})
	detail := fmt.Sprintf("for %d tenants", tenants)
	if old := e.next.settings; hasExpiredDelay(old, e.timeMs) {
		next := copyOf(old)
		clearExpired(e.timeMs, &next.FormerRetention, &next.FormerBucketRetention)
		subtractHash(e, kindSettings, old)
		addHash(e, kindSettings, next)
		e.next.settings, e.changed.Settings = next, true
		detail += ", and as the default"
	}
	e.setEvent("shorter retention in force", "", detail)
}

// FreesDisk reports whether a command lets nodes delete samples. A leader whose disk is full
// accepts only such commands.
func (s *State) FreesDisk(cmd *clusterpb.Command) bool {
	switch c := cmd.GetChange().(type) {
	case *clusterpb.Command_DeleteTenant, *clusterpb.Command_EndDeletionDelays, *clusterpb.Command_DropBlocks:
		return true
	case *clusterpb.Command_PutTenant:
		old := s.Tenant(c.PutTenant.GetId())
		return old != nil && ShorterRetention(resolveConfig(c.PutTenant.GetSpec(), s.settings.GetTenantDefaults()).Retention, s.TenantConfig(old).Retention)
	case *clusterpb.Command_PutSettings:
		return ShorterRetention(resolveConfig(nil, c.PutSettings.GetSettings().GetTenantDefaults()).Retention, s.TenantConfig(nil).Retention)
	}
	return false
}
