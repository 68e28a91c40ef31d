package state

import (
	"fmt"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// ShorterRetention reports whether retention a is shorter than b. 0 is unlimited.
func ShorterRetention(a, b int64) bool { return a != 0 && (b == 0 || a < b) }

// formerRetentions returns the longer retentions that stay in force for a while after being
// shortened: the tenant's own and, if it uses the default retention, the default. Each may be nil.
func (s *State) formerRetentions(t *clusterpb.Tenant) [2]*clusterpb.FormerRetention {
	if spec := t.GetSpec(); spec != nil && spec.RetentionMs != nil {
		return [2]*clusterpb.FormerRetention{t.GetFormerRetention()}
	}
	return [2]*clusterpb.FormerRetention{t.GetFormerRetention(), s.settings.GetFormerRetention()}
}

// RetentionDelayedUntil returns when the configured retention of a tenant takes effect, in Unix
// milliseconds; 0 if it is in force. A nil tenant stands for the default retention.
func (s *State) RetentionDelayedUntil(t *clusterpb.Tenant) (until int64) {
	for _, former := range s.formerRetentions(t) {
		until = max(until, former.GetUntilMs())
	}
	return until
}

// delayRetention returns the previous, longer retention that stays in force for the deletion delay
// after a change, or nil. Its arguments are the configuration before the change, the configuration
// after it (without any delayed retention), and the retention that was already being kept in force.
func (e *edit) delayRetention(was, is TenantConfig, held *clusterpb.FormerRetention, now bool) *clusterpb.FormerRetention {
	switch {
	case !e.next.Supports(DelayedRetention) || now || !ShorterRetention(is.ConfiguredRetention, was.Retention):
		return nil
	case is.ConfiguredRetention == was.ConfiguredRetention && (is.Retention == was.Retention || held != nil && held.GetRetentionMs() == was.Retention):
		return held // the retention did not change
	case e.next.DeletionDelay() == 0:
		return nil
	}
	return &clusterpb.FormerRetention{RetentionMs: was.Retention, UntilMs: e.timeMs + e.next.DeletionDelay()}
}

// HasExpiredRetentionDelay reports whether the delay of any shortened retention has passed at time
// now. It walks all tenants.
func (s *State) HasExpiredRetentionDelay(now int64) bool {
	found := isOver(s.settings.GetFormerRetention(), now)
	s.WalkTenants("", func(t *clusterpb.Tenant) bool {
		found = found || isOver(t.GetFormerRetention(), now)
		return !found
	})
	return found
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
		if !isOver(t.GetFormerRetention(), e.timeMs) {
			return nil
		}
		next := copyOf(t)
		next.FormerRetention = nil
		return next
	})
	detail := fmt.Sprintf("for %d tenants", tenants)
	if old := e.next.settings; isOver(old.GetFormerRetention(), e.timeMs) {
		next := copyOf(old)
		next.FormerRetention = nil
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
	case *clusterpb.Command_DeleteTenant, *clusterpb.Command_EndDeletionDelays:
		return true
	case *clusterpb.Command_PutTenant:
		old := s.Tenant(c.PutTenant.GetId())
		return old != nil && ShorterRetention(resolveConfig(c.PutTenant.GetSpec(), s.settings.GetTenantDefaults()).Retention, s.TenantConfig(old).Retention)
	case *clusterpb.Command_PutSettings:
		return ShorterRetention(resolveConfig(nil, c.PutSettings.GetSettings().GetTenantDefaults()).Retention, s.TenantConfig(nil).Retention)
	}
	return false
}
