package state

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A deletion of series is a record that hides samples from reads. Erasing them starts when it is final, because
// an undo must find all replicas:
//
//	DeleteSeries ─▶ pending ── EndDeletionDelays ─▶ final ─▶ erased on the nodes ─▶ erased in the bucket
//
// An operator removes a pending record by undoing it, and any other by forgetting it. apply_expiry.go has the records
// that series_retention makes.

// Limits on the deletions of series.
const (
	MaxTenantDeletions  = 100
	MaxClusterDeletions = 10_000
	MaxSelectors        = 10
	// MaxSelectorBytes limits all selectors of one deletion together.
	MaxSelectorBytes = 4 << 10
)

// DeletionStart is the start of a deletion without a lower bound.
const DeletionStart = -maxTime

var matchOperators = [...]string{"=", "!=", "=~", "!~"}

// SelectorText returns a selector in PromQL notation.
func SelectorText(s *clusterpb.SeriesSelector) string {
	var parts []string
	for _, m := range s.GetMatchers() {
		name := m.GetName()
		if strings.Trim(strings.ToLower(name), "abcdefghijklmnopqrstuvwxyz_0123456789") != "" || name < "A" {
			name = strconv.Quote(name)
		}
		parts = append(parts, name+matchOperators[m.GetType()]+strconv.Quote(m.GetValue()))
	}
	return "{" + strings.Join(parts, ",") + "}"
}

func isMalformed(s *clusterpb.SeriesSelector) bool {
	return len(s.GetMatchers()) == 0 || slices.ContainsFunc(s.GetMatchers(), func(m *clusterpb.SeriesMatcher) bool {
		return m.GetName() == "" || m.GetType() < 0 || int(m.GetType()) >= len(matchOperators)
	})
}

// checkSelectors does not compile regular expressions, whose syntax depends on the release. The proposer does.
func checkSelectors(all []*clusterpb.SeriesSelector) *clusterpb.Refusal {
	if len(all) == 0 || len(all) > MaxSelectors {
		return Invalid("match[]", "a deletion needs 1 to %d selectors, but has %d", MaxSelectors, len(all))
	}
	size := 0
	for _, s := range all {
		size += proto.Size(s)
		if isMalformed(s) {
			return Invalid("match[]", "a selector needs at least one matcher, and each matcher a label name and an operator")
		}
	}
	if size > MaxSelectorBytes {
		return Invalid("match[]", "the selectors have %d bytes, and the limit is %d: use a pattern or several deletions", size, MaxSelectorBytes)
	}
	return nil
}

// deleteSeries keeps the tenant's version, because its settings do not change. The event omits the selectors,
// which may contain the secret that is being deleted.
func deleteSeries(e *edit, c *clusterpb.DeleteSeries) (uint64, *clusterpb.Refusal) {
	t, r := e.tenant("tenant", c.GetTenant())
	if r = firstRefusal(r, checkSelectors(c.GetSelectors())); r != nil {
		return 0, r
	}
	d := &clusterpb.SeriesDeletion{
		Id: e.rev, Selectors: copyOf(c).GetSelectors(), StartMs: max(c.GetStartMs(), DeletionStart), EndMs: min(c.GetEndMs(), e.timeMs),
		CreatedMs: e.timeMs, CreatedBy: e.requester(), FinalMs: min(e.timeMs+e.next.DeletionDelay(), maxTime),
	}
	total := 0
	e.next.WalkTenantsWithData(func(t *clusterpb.Tenant) { total += countDeletions(t) })
	const advice = "remove those that are erased with `muster series forget`"
	switch {
	case d.GetStartMs() > d.GetEndMs():
		return 0, Invalid("start", "the start is after the end or in the future: only samples up to now can be deleted")
	case countDeletions(t) >= MaxTenantDeletions:
		return 0, LimitReached("tenant", "tenant %s has %d deletions, which is the limit: %s", t.GetId(), MaxTenantDeletions, advice)
	case total >= MaxClusterDeletions:
		return 0, LimitReached("tenant", "the cluster has %d deletions, which is the limit: %s", MaxClusterDeletions, advice)
	case c.GetNow() || d.GetFinalMs() <= e.timeMs:
		d.Final, d.FinalMs = e.rev, e.timeMs
	}
	next := copyOf(t)
	next.Deletions = cmp.Or(next.Deletions, &clusterpb.SeriesDeletions{})
	next.Deletions.Records, next.Deletions.Revision = append(next.Deletions.Records, d), e.rev
	e.updateTenantWithData(next)
	e.setEvent("series deleted", t.GetId(), fmt.Sprintf("deletion %d", d.GetId()))
	return e.rev, nil
}

// countDeletions returns the number of a tenant's records that operators have made.
func countDeletions(t *clusterpb.Tenant) int {
	return len(t.GetDeletions().GetRecords()) - countExpiries(t)
}

func indexOfDeletion(all *clusterpb.SeriesDeletions, id uint64) int {
	return slices.IndexFunc(all.GetRecords(), func(d *clusterpb.SeriesDeletion) bool { return d.GetId() == id })
}

func changeDeletion(e *edit, c *clusterpb.ChangeDeletion) (uint64, *clusterpb.Refusal) {
	t := e.next.TenantWithData(c.GetTenant())
	i := indexOfDeletion(t.GetDeletions(), c.GetId())
	if i < 0 {
		return 0, NotFound("tenant %s has no deletion %d: see `muster series deletions`", Quote(c.GetTenant()), c.GetId())
	}
	next := copyOf(t)
	all, d := next.GetDeletions(), next.Deletions.Records[i]
	removes := c.GetAction() == clusterpb.ChangeDeletion_UNDO || c.GetAction() == clusterpb.ChangeDeletion_FORGET
	if removes && isStepOf(ExpiryEntries(t.GetSpec().GetSeriesRetention()), d) {
		return 0, Unsafe("id", "deletion %d is a step of the series_retention of tenant %s: change that list instead", d.GetId(), t.GetId())
	}
	var event string
	switch action := c.GetAction(); {
	case action == clusterpb.ChangeDeletion_UNDO && d.GetFinal() != 0:
		return 0, Unsafe("id", "deletion %d became final at %s, and cannot be undone", d.GetId(), TimeText(d.GetFinalMs()))
	case action == clusterpb.ChangeDeletion_UNDO:
		all.Records, all.Revision, event = slices.Delete(all.Records, i, i+1), e.rev, "series undeleted"
	case d.GetFinal() == 0:
		return 0, Unsafe("id", "deletion %d is not final before %s: wait, or undo it with `muster series undelete`", d.GetId(), TimeText(d.GetFinalMs()))
	case action == clusterpb.ChangeDeletion_FORGET:
		all.Records, all.Revision, event = slices.Delete(all.Records, i, i+1), e.rev, "deletion forgotten"
	case action == clusterpb.ChangeDeletion_NODES_ERASED:
		d.NodesErasedMs, event = e.timeMs, "series erased on the nodes"
	case action == clusterpb.ChangeDeletion_REOPEN && e.next.Supports(featureMissingBlocks):
		d.BucketErasedMs = 0
		event = "erased series may be in the bucket again"
	case action != clusterpb.ChangeDeletion_BUCKET_ERASED:
		return 0, Invalid("action", "unknown action %d", action)
	case d.GetNodesErasedMs() == 0:
		return 0, Unsafe("id", "deletion %d is not erased on the nodes yet, so they may still upload its samples", d.GetId())
	default:
		d.BucketErasedMs, event = e.timeMs, "series erased in the bucket"
	}
	e.updateTenantWithData(next)
	if removes || !IsExpiry(d) { // routine steps would displace other events
		e.setEvent(event, t.GetId(), fmt.Sprintf("deletion %d", d.GetId()))
	}
	return 0, nil
}

// withDueDeletions returns a copy of the tenant in which each pending deletion whose delay ends by the given time
// is changed, or nil if there is no such deletion. It skips expiries.
func withDueDeletions(t *clusterpb.Tenant, by int64, change func(*clusterpb.SeriesDeletion)) (next *clusterpb.Tenant) {
	for i, d := range t.GetDeletions().GetRecords() {
		if d.GetFinal() == 0 && d.GetFinalMs() <= by && !IsExpiry(d) {
			if next == nil {
				next = copyOf(t)
			}
			change(next.Deletions.Records[i])
		}
	}
	return next
}

// HasDueSeriesDeletion reports whether the delay of a pending deletion has passed.
func HasDueSeriesDeletion(st *State, now int64) (due bool) {
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		withDueDeletions(t, now, func(*clusterpb.SeriesDeletion) { due = true })
		return !due
	})
	return due
}

func finalizeSeriesDeletions(e *edit) {
	if !HasDueSeriesDeletion(&e.next, e.timeMs) {
		return
	}
	var ids []string
	e.replaceTenants(func(t *clusterpb.Tenant) *clusterpb.Tenant {
		return withDueDeletions(t, e.timeMs, func(d *clusterpb.SeriesDeletion) {
			d.Final, ids = e.rev, append(ids, fmt.Sprintf("%d of %s", d.GetId(), t.GetId()))
		})
	})
	e.setEvent("deletion of series final", "", ShortList(ids))
}

// recoverSeriesDeletions repeats the deletions and undos of a returning node's former tenant that a cluster
// recovery has lost. Their erasure is confirmed again, and pending deletions get a whole delay, in which a
// later report can undo them.
func recoverSeriesDeletions(e *edit, l *clusterpb.LostHistory, former *clusterpb.Tenant) {
	t, was := e.next.TenantWithData(former.GetId()), former.GetDeletions()
	if was == nil || t == nil || t.GetIncarnation() != former.GetIncarnation() {
		return
	}
	next := copyOf(t)
	all := cmp.Or(next.Deletions, &clusterpb.SeriesDeletions{})
	all.Records = slices.DeleteFunc(all.Records, func(d *clusterpb.SeriesDeletion) bool {
		// A deletion that became final after the recovery stays, because its erasure may have begun.
		return d.GetFinal() <= l.GetAfter() && d.GetId() <= was.GetRevision() && indexOfDeletion(was, d.GetId()) < 0
	})
	reported := max(all.GetReported(), was.GetRevision())
	for _, d := range copyOf(was).GetRecords() {
		known := d.GetFinal() <= all.GetReported() && all.GetReported() < l.GetBefore() // from another report of this lost time
		reported = max(reported, d.GetFinal())
		i, becameFinal := indexOfDeletion(all, d.GetId()), d.GetFinal() > l.GetAfter()
		d.NodesErasedMs, d.BucketErasedMs = 0, 0
		if becameFinal {
			d.Final = e.rev
		} else {
			d.FinalMs = min(e.timeMs+e.next.DeletionDelay(), maxTime)
		}
		switch {
		case IsExpiry(d) && (!becameFinal || slices.ContainsFunc(d.GetSelectors(), isMalformed)): // the leader repeats pending steps
		case !IsExpiry(d) && checkSelectors(d.GetSelectors()) != nil:
		case i >= 0 && becameFinal && all.Records[i].GetFinal() == 0:
			all.Records[i] = d
		case i < 0 && (becameFinal && !known || d.GetId() > max(l.GetAfter(), all.GetReported())):
			all.Records = append(all.Records, d)
		}
	}
	slices.SortFunc(all.Records, func(a, b *clusterpb.SeriesDeletion) int { return cmp.Compare(a.GetId(), b.GetId()) })
	all.Revision, all.Reported, next.Deletions = e.rev, reported, all
	e.updateTenantWithData(next)
}
