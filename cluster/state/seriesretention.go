package state

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Limits on a tenant's series_retention.
const (
	MaxRetentionEntries = 10
	// MinKeep is the shortest keep of an entry, in milliseconds.
	MinKeep = 2 * Day
	// maxEntrySelectors limits the selectors that express one entry without the earlier entries.
	maxEntrySelectors = 64
	// maxEntrySelectorBytes limits the size of these selectors.
	maxEntrySelectorBytes = 64 << 10
)

// The steps in which samples expire, in milliseconds. They are widths of compacted blocks, so that a step cuts few blocks.
const (
	ShortExpiryStep = 2 * Day
	longExpiryStep  = 14 * Day
)

func expiryStep(keep int64) int64 {
	if keep < longExpiryStep {
		return ShortExpiryStep
	}
	return longExpiryStep
}

// RoundDown returns the highest multiple of step that is at most ms.
func RoundDown(ms, step int64) int64 { return ms - (ms%step+step)%step }

// ExpiryCutoff returns the time before which an entry with the given keep has expired samples. Times are Unix milliseconds.
func ExpiryCutoff(keep, now int64) int64 { return RoundDown(now-keep, expiryStep(keep)) }

// retentionEntryTexts describes a list in events.
func retentionEntryTexts(list *clusterpb.SeriesRetention) (texts []string) {
	for i, r := range list.GetRules() {
		match := "others"
		if r.GetMatch() != nil && !isMalformed(r.GetMatch()) {
			match = SelectorText(r.GetMatch())
		}
		texts = append(texts, fmt.Sprintf("%d:%s %s", i, match, durationText(r.GetKeepMs())))
	}
	return texts
}

// RetentionEntryField returns the name by which errors refer to the entry at an index.
func RetentionEntryField(i int) string { return fmt.Sprintf("series_retention[%d]", i) }

// checkSeriesRetention does not compile regular expressions; see checkSelectors. prefix is "" for a tenant.
func checkSeriesRetention(prefix string, list *clusterpb.SeriesRetention) *clusterpb.Refusal {
	entries := list.GetRules()
	switch {
	case list == nil:
		return nil
	case prefix != "":
		return Invalid(prefix+"series_retention", "series_retention has no default: set it in each tenant")
	case len(entries) == 0 || len(entries) > MaxRetentionEntries:
		return Invalid("series_retention", "series_retention has %d rules, but needs 1 to %d: join rules with a regular expression", len(entries), MaxRetentionEntries)
	}
	for i, r := range entries {
		field := RetentionEntryField(i)
		switch {
		case i > 0 && entries[i-1].GetMatch() == nil:
			return Invalid(field, "%s never applies, because it follows a rule without match: put that rule last", field)
		case r.GetMatch() != nil && isMalformed(r.GetMatch()):
			return Invalid(field+".match", "%s.match has no matcher: omit match to select all other series", field)
		case proto.Size(r.GetMatch()) > MaxSelectorBytes:
			return Invalid(field+".match", "%s.match has more than %d bytes: use a shorter pattern", field, MaxSelectorBytes)
		case r.GetKeepMs() < MinKeep || r.GetKeepMs() > maxRetention:
			return Invalid(field+".keep", "%s.keep must be between 2d and 100y", field)
		case !fitsRecord(selectorsOfEntry(entries, i)):
			return Invalid(field, "%s has too many exceptions: use fewer or shorter matchers in the earlier rules that keep their series longer", field)
		}
	}
	return nil
}

func fitsRecord(all []*clusterpb.SeriesSelector) bool {
	return len(all) <= maxEntrySelectors && proto.Size(&clusterpb.SeriesDeletion{Selectors: all}) <= maxEntrySelectorBytes
}

// An ExpiryEntry is an entry of series_retention in a form that does not depend on the order of the entries: the shortest
// KeepMs of the matching ExpiryEntries is the keep of the first matching entry.
type ExpiryEntry struct {
	Selectors []*clusterpb.SeriesSelector
	KeepMs    int64
}

// ExpiryEntries converts a valid list, which may be nil. It omits the entries that can match no series.
func ExpiryEntries(list *clusterpb.SeriesRetention) (all []ExpiryEntry) {
	for i, r := range list.GetRules() {
		if selectors := selectorsOfEntry(list.GetRules(), i); len(selectors) > 0 {
			all = append(all, ExpiryEntry{selectors, r.GetKeepMs()})
		}
	}
	return all
}

// everySeries is a matcher that is true for all series.
var everySeries = &clusterpb.SeriesMatcher{Type: clusterpb.SeriesMatcher_RE, Name: "__name__", Value: ".*"}

// selectorsOfEntry returns selectors for the series that match the entry at an index, but no earlier entry that keeps
// them longer. It stops once there are more than maxEntrySelectors.
func selectorsOfEntry(entries []*clusterpb.SeriesRetentionRule, i int) []*clusterpb.SeriesSelector {
	all := []*clusterpb.SeriesSelector{{Matchers: entries[i].GetMatch().GetMatchers()}}
	for _, earlier := range entries[:i] {
		if earlier.GetKeepMs() <= entries[i].GetKeepMs() || len(all) > maxEntrySelectors {
			continue
		}
		var rest []*clusterpb.SeriesSelector
		for _, s := range all {
			rest = append(rest, subtract(s, earlier.GetMatch())...)
		}
		all = rest
	}
	if len(all) == 1 && len(all[0].GetMatchers()) == 0 {
		all[0].Matchers = []*clusterpb.SeriesMatcher{everySeries}
	}
	return all
}

// subtract returns selectors for the series that match s, but not other.
func subtract(s, other *clusterpb.SeriesSelector) (rest []*clusterpb.SeriesSelector) {
	for _, m := range other.GetMatchers() {
		switch not := negation(m); {
		case impliesMatcher(s, not):
			return []*clusterpb.SeriesSelector{s}
		case !impliesMatcher(s, m):
			rest = append(rest, &clusterpb.SeriesSelector{Matchers: append(slices.Clone(s.GetMatchers()), not)})
		}
	}
	return rest
}

func negation(m *clusterpb.SeriesMatcher) *clusterpb.SeriesMatcher {
	return &clusterpb.SeriesMatcher{Type: m.GetType() ^ 1, Name: m.GetName(), Value: m.GetValue()} // swaps EQ with NEQ, and RE with NRE
}

// impliesMatcher reports whether all series of a selector are known to match m. It evaluates no regular expression.
func impliesMatcher(s *clusterpb.SeriesSelector, m *clusterpb.SeriesMatcher) bool {
	if m.GetType() == everySeries.GetType() && m.GetValue() == everySeries.GetValue() {
		return true
	}
	return slices.ContainsFunc(s.GetMatchers(), func(own *clusterpb.SeriesMatcher) bool {
		if own.GetName() != m.GetName() {
			return false
		}
		if own.GetValue() == m.GetValue() {
			return own.GetType() == m.GetType()
		}
		return own.GetType() == clusterpb.SeriesMatcher_EQ && m.GetType() == clusterpb.SeriesMatcher_NEQ
	})
}

// isWithin reports whether all series of a selector are known to match one of the others.
func isWithin(s *clusterpb.SeriesSelector, others []*clusterpb.SeriesSelector) bool {
	return slices.ContainsFunc(others, func(other *clusterpb.SeriesSelector) bool {
		return !slices.ContainsFunc(other.GetMatchers(), func(m *clusterpb.SeriesMatcher) bool { return !impliesMatcher(s, m) })
	})
}

// shortens reports whether the list next may keep some series for a shorter time than both the list former and the
// tenant's retention, where 0 is unlimited.
func shortens(former, next *clusterpb.SeriesRetention, retention int64) bool {
	before := ExpiryEntries(former)
	for _, r := range ExpiryEntries(next) {
		for _, s := range r.Selectors {
			wasAsShort := slices.ContainsFunc(before, func(b ExpiryEntry) bool { return b.KeepMs <= r.KeepMs && isWithin(s, b.Selectors) })
			if !wasAsShort && ShorterRetention(r.KeepMs, retention) {
				return true
			}
		}
	}
	return false
}

// ShortensSeriesRetention reports whether a command may shorten the life of some series through series_retention.
func (s *State) ShortensSeriesRetention(cmd *clusterpb.Command) bool {
	isShorter := func(id string, spec *clusterpb.TenantSpec) bool {
		next := spec.GetSeriesRetention()
		return checkSeriesRetention("", next) == nil && shortens(s.TenantWithData(id).GetSpec().GetSeriesRetention(), next, 0)
	}
	return isShorter(cmd.GetPutTenant().GetId(), cmd.GetPutTenant().GetSpec()) ||
		slices.ContainsFunc(cmd.GetRestoreState().GetTenants(), func(t *clusterpb.RestoredTenant) bool { return isShorter(t.GetId(), t.GetSpec()) })
}
