package state

import (
	"cmp"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// An expiry is a deletion of series that one entry of series_retention makes: a step. It has no start, and ends before
// the entry's cutoff. EndDeletionDelays adds the steps and makes them final, and the leader proposes that command
// only while the members' clocks agree. Each transition is one command, so a crash leaves no partial state.
//
//   - A record's end never moves. An entry has at most one pending step.
//   - A change of the list removes all pending steps, and a step becomes final only if the list and the time still imply it.
//   - No step becomes final while the tenant has a SeriesRetentionChange, or another instance of the cluster uses the bucket.
//   - A delay that has ended long ago starts again: the cluster was not running, and may have been restored from a backup.
//   - A final step stays until other final steps cover it, or an operator forgets it after a change of the list.
//   - Except after a SeriesRetentionChange, an entry advances at most once a day, by one step and the deletion delay.
//     This bounds the damage if all clocks are wrong.

const (
	// maxExpiries is the number of a tenant's expiries above which its list cannot change.
	maxExpiries = 100
	// maxAhead is how far a recorded time may be in the future before it counts as the time of a wrong clock.
	maxAhead = hour
	// maxOverdue is how long after its delay a step can become final.
	maxOverdue = hour
)

// IsExpiry reports whether a deletion is a step of series_retention.
func IsExpiry(d *clusterpb.SeriesDeletion) bool { return d.GetKeepMs() != 0 }

func isPendingExpiry(d *clusterpb.SeriesDeletion) bool { return IsExpiry(d) && d.GetFinal() == 0 }

func countExpiries(t *clusterpb.Tenant) (n int) {
	for _, d := range t.GetDeletions().GetRecords() {
		if IsExpiry(d) {
			n++
		}
	}
	return n
}

// RevisionWithoutSteps returns the revision of the last change to the deletions that was not a new step. A running query
// must notice such a change, but may return samples that a step hides meanwhile.
func RevisionWithoutSteps(all *clusterpb.SeriesDeletions) uint64 {
	if i := indexOfDeletion(all, all.GetRevision()); i >= 0 && IsExpiry(all.GetRecords()[i]) {
		return all.GetStepsAfter()
	}
	return all.GetRevision()
}

func (r ExpiryEntry) hasStep(d *clusterpb.SeriesDeletion) bool {
	return d.GetKeepMs() == r.KeepMs && slices.EqualFunc(d.GetSelectors(), r.Selectors, func(a, b *clusterpb.SeriesSelector) bool { return proto.Equal(a, b) })
}

func isStepOf(entries []ExpiryEntry, d *clusterpb.SeriesDeletion) bool {
	return slices.ContainsFunc(entries, func(r ExpiryEntry) bool { return r.hasStep(d) })
}

// lastStep returns the final expiry up to whose end all series of the selectors have expired, or nil.
func lastStep(records []*clusterpb.SeriesDeletion, selectors []*clusterpb.SeriesSelector) (earliest *clusterpb.SeriesDeletion) {
	for _, s := range selectors {
		var latest *clusterpb.SeriesDeletion
		for _, d := range records {
			if IsExpiry(d) && d.GetFinal() != 0 && endOf(d) > endOf(latest) && isWithin(s, d.GetSelectors()) {
				latest = d
			}
		}
		if latest == nil {
			return nil
		}
		if earliest == nil || endOf(latest) < endOf(earliest) {
			earliest = latest
		}
	}
	return earliest
}

// endOf returns the end of a deletion, or the earliest time for nil.
func endOf(d *clusterpb.SeriesDeletion) int64 {
	if d == nil {
		return math.MinInt64
	}
	return d.GetEndMs()
}

// changeSeriesRetention removes the pending steps of next if its list differs from that of old, and records whether
// the list is shorter than the last list that was in force.
func (e *edit) changeSeriesRetention(old, next *clusterpb.Tenant) *clusterpb.Refusal {
	was, is := old.GetSpec().GetSeriesRetention(), next.GetSpec().GetSeriesRetention()
	if proto.Equal(was, is) {
		return nil
	}
	change := cmp.Or(next.SeriesRetentionChange, &clusterpb.SeriesRetentionChange{Former: copyOf(was), FormerRetentionMs: e.next.TenantConfig(old).BucketRetention})
	next.SeriesRetentionVersion = e.rev
	e.removeDeletions(next, isPendingExpiry)
	if is != nil && next.SeriesRetentionChange == nil && countExpiries(next) > maxExpiries { // a correction is never refused
		return LimitReached("series_retention", "tenant %s has more than %d steps of former lists in `muster series deletions`: remove those that are erased with `muster series forget`",
			next.GetId(), maxExpiries)
	}
	next.SeriesRetentionChange = nil
	if shortens(change.GetFormer(), is, change.GetFormerRetentionMs()) {
		e.delayExpiries(next, change)
	}
	return nil
}

// startSeriesRetention records the list of a new tenant. It is a change only if the control state has been recovered or
// restored, because the bucket may then have samples of a tenant that the state lacks.
func (e *edit) startSeriesRetention(t *clusterpb.Tenant) {
	if t.GetSpec().GetSeriesRetention() == nil {
		return
	}
	t.SeriesRetentionVersion = e.rev
	c := e.next.cluster
	if e.cmd.GetRestoreState() != nil || len(c.GetLostHistory()) > 0 || c.GetBucketClaim().GetInstance() > c.GetCreatedMs() {
		e.delayExpiries(t, &clusterpb.SeriesRetentionChange{})
	}
}

// removeDeletions removes the matching records of t, and makes readers wait for this revision.
func (e *edit) removeDeletions(t *clusterpb.Tenant, matches func(*clusterpb.SeriesDeletion) bool) {
	t.Deletions = cmp.Or(t.Deletions, &clusterpb.SeriesDeletions{})
	t.Deletions.Records = slices.DeleteFunc(t.Deletions.Records, matches)
	t.Deletions.Revision = e.rev
}

// delayExpiries gives t a change, and keeps its steps pending for a whole deletion delay.
func (e *edit) delayExpiries(t *clusterpb.Tenant, change *clusterpb.SeriesRetentionChange) {
	change.SinceMs = e.timeMs
	change.UntilMs = min(e.timeMs+e.next.DeletionDelay(), maxTime)
	t.SeriesRetentionChange = change
	e.delaySteps(t)
}

// delaySteps keeps the pending steps of t pending for a whole deletion delay.
func (e *edit) delaySteps(t *clusterpb.Tenant) {
	for _, d := range t.GetDeletions().GetRecords() {
		if isPendingExpiry(d) {
			d.FinalMs = min(e.timeMs+e.next.DeletionDelay(), maxTime)
		}
	}
}

// restartExpiryDelays delays the steps of all lists, because a restored control state may lack their later changes.
func restartExpiryDelays(e *edit) {
	e.next.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		if t.GetSpec().GetSeriesRetention() != nil {
			next := copyOf(t)
			e.delayExpiries(next, &clusterpb.SeriesRetentionChange{Restored: true})
			e.updateTenantWithData(next)
		}
	})
}

// recoverSeriesRetention repeats a reported change of a list that a recovery has lost, unless the list is newer.
func recoverSeriesRetention(e *edit, former *clusterpb.Tenant) {
	t := e.next.TenantWithData(former.GetId())
	if t == nil || t.GetIncarnation() != former.GetIncarnation() || t.GetSeriesRetentionVersion() >= former.GetSeriesRetentionVersion() {
		return
	}
	next := copyOf(t)
	next.Spec = cmp.Or(next.Spec, &clusterpb.TenantSpec{})
	next.Spec.SeriesRetention = copyOf(former.GetSpec().GetSeriesRetention())
	next.SeriesRetentionVersion = former.GetSeriesRetentionVersion()
	next.SeriesRetentionChange = nil
	e.removeDeletions(next, isPendingExpiry)
	if next.Spec.SeriesRetention != nil {
		e.delayExpiries(next, &clusterpb.SeriesRetentionChange{Restored: true})
	}
	e.updateTenantWithData(next)
}

// HasDueExpiry reports whether EndDeletionDelays would advance a tenant's series_retention. It walks all tenants.
func (s *State) HasDueExpiry(now int64) (due bool) {
	s.WalkTenants("", func(t *clusterpb.Tenant) bool {
		due = s.planExpiry(t, now) != nil
		return !due
	})
	return due
}

// advanceExpiries makes one transition for each tenant, because a record's ID is the revision of its creation.
func advanceExpiries(e *edit) {
	if !e.next.HasDueExpiry(e.timeMs) {
		return
	}
	var settled []string
	e.replaceTenants(func(t *clusterpb.Tenant) *clusterpb.Tenant {
		transition := e.next.planExpiry(t, e.timeMs)
		if transition == nil {
			return nil
		}
		next := copyOf(t)
		transition(e, next)
		if t.GetSeriesRetentionChange() != nil && next.GetSeriesRetentionChange() == nil {
			settled = append(settled, t.GetId())
		}
		return next
	})
	if len(settled) > 0 {
		e.setEvent("series_retention in force", "", ShortList(settled))
	}
}

// planExpiry returns the next transition of a tenant's expiries, which modifies a copy of the tenant, or nil.
func (s *State) planExpiry(t *clusterpb.Tenant, now int64) func(*edit, *clusterpb.Tenant) {
	if t.GetSpec().GetSeriesRetention() == nil {
		return nil
	}
	entries := ExpiryEntries(t.GetSpec().GetSeriesRetention())
	records, change := t.GetDeletions().GetRecords(), t.GetSeriesRetentionChange()
	isUnfounded := func(d *clusterpb.SeriesDeletion) bool {
		return isPendingExpiry(d) && (d.GetCreatedMs() > now+maxAhead || d.GetEndMs() >= ExpiryCutoff(d.GetKeepMs(), now) || !isStepOf(entries, d))
	}
	isOverdue := func(d *clusterpb.SeriesDeletion) bool { return isPendingExpiry(d) && d.GetFinalMs() < now-maxOverdue }
	switch {
	case change != nil && (change.GetSinceMs() > now+maxAhead || change.GetUntilMs() < now-maxOverdue):
		return func(e *edit, next *clusterpb.Tenant) { e.delayExpiries(next, next.SeriesRetentionChange) }
	case change == nil && slices.ContainsFunc(records, isOverdue):
		return (*edit).delaySteps
	case slices.ContainsFunc(records, isUnfounded):
		return func(e *edit, next *clusterpb.Tenant) { e.removeDeletions(next, isUnfounded) }
	}
	for _, r := range entries {
		if end, due := s.nextStep(t, r, now); due {
			return func(e *edit, next *clusterpb.Tenant) { e.addStep(next, r, end) }
		}
	}
	isDue := func(d *clusterpb.SeriesDeletion) bool { return isPendingExpiry(d) && d.GetFinalMs() <= now }
	if change.GetUntilMs() > now || s.cluster.GetBucketClaim().GetOther() != nil || (change == nil && !slices.ContainsFunc(records, isDue)) {
		return nil
	}
	return func(e *edit, next *clusterpb.Tenant) { e.finalizeSteps(next, isDue) }
}

// nextStep returns the end of the step that an entry needs now, if any.
func (s *State) nextStep(t *clusterpb.Tenant, r ExpiryEntry, now int64) (end int64, due bool) {
	records := t.GetDeletions().GetRecords()
	last := lastStep(records, r.Selectors)
	var pending *clusterpb.SeriesDeletion
	if i := slices.IndexFunc(records, func(d *clusterpb.SeriesDeletion) bool { return d.GetFinal() == 0 && r.hasStep(d) }); i >= 0 {
		pending = records[i]
	}
	if change := t.GetSeriesRetentionChange(); change != nil { // hides at once all samples that the change has expired
		end = ExpiryCutoff(r.KeepMs, min(now, change.GetSinceMs())) - 1
		return end, end > max(endOf(last), endOf(pending))
	}
	end = ExpiryCutoff(r.KeepMs, now) - 1
	if pending != nil || last == nil {
		return end, pending == nil
	}
	step := expiryStep(r.KeepMs)
	end = min(end, RoundDown(last.GetEndMs()+1+step+s.DeletionDelay(), step)-1)
	isRecent := last.GetCreatedMs() <= now+maxAhead && now < last.GetCreatedMs()+Day
	return end, end > last.GetEndMs() && !isRecent
}

// addStep adds a pending step to t, which replaces the entry's former pending step.
func (e *edit) addStep(t *clusterpb.Tenant, r ExpiryEntry, end int64) {
	after := RevisionWithoutSteps(t.GetDeletions())
	e.removeDeletions(t, func(d *clusterpb.SeriesDeletion) bool { return d.GetFinal() == 0 && r.hasStep(d) })
	t.Deletions.StepsAfter = after
	d := copyOf(&clusterpb.SeriesDeletion{
		Id: e.rev, Selectors: r.Selectors, StartMs: DeletionStart, EndMs: end, KeepMs: r.KeepMs,
		CreatedMs: e.timeMs, CreatedBy: "series_retention", FinalMs: min(e.timeMs+e.next.DeletionDelay(), maxTime),
	})
	t.Deletions.Records = append(t.Deletions.Records, d)
	if change := t.GetSeriesRetentionChange(); change != nil {
		change.UntilMs = max(change.GetUntilMs(), d.GetFinalMs())
	}
}

// finalizeSteps ends the change of t, makes its due steps final, and removes the final steps that others cover. The same
// samples stay hidden, so the revision of the deletions stays too.
func (e *edit) finalizeSteps(t *clusterpb.Tenant, isDue func(*clusterpb.SeriesDeletion) bool) {
	t.SeriesRetentionChange = nil
	for _, d := range t.GetDeletions().GetRecords() {
		if isDue(d) {
			d.Final = e.rev
		}
	}
	for _, d := range slices.Clone(t.GetDeletions().GetRecords()) {
		others := withoutObjectAt(t.Deletions.Records, indexOfDeletion(t.Deletions, d.GetId()))
		if IsExpiry(d) && d.GetFinal() != 0 && endOf(lastStep(others, d.GetSelectors())) >= d.GetEndMs() {
			t.Deletions.Records = others
		}
	}
}
