package clusterstatus

import (
	"fmt"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/shell"
)

// ShortenedText describes a change of series_retention that hides samples, and when they are erased.
func ShortenedText(change *clusterpb.SeriesRetentionChange) string {
	cause := "series_retention shortens the life of some series"
	if change.GetRestored() {
		cause = "the cluster has been restored, and its series_retention may be outdated"
	}
	return fmt.Sprintf("%s: samples before an entry's cutoff are hidden, and are erased for good after %s", cause, state.TimeText(change.GetUntilMs()))
}

// ShortenedTenants returns the tenants whose series_retention has a change that can still be undone.
func ShortenedTenants(st *state.State) (all []*clusterpb.Tenant) {
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if t.GetSeriesRetentionChange() != nil {
			all = append(all, t)
		}
		return true
	})
	return all
}

// maxShortenedAlarms is the number of tenants with a shorter series_retention that the status describes one by one.
const maxShortenedAlarms = 10

// addShortenedRetentions warns of each series_retention that is about to erase samples for the first time.
func (o *Status) addShortenedRetentions(st *state.State, undoCommand func(string, *clusterpb.SeriesRetentionChange) string) {
	var others []string
	for i, t := range ShortenedTenants(st) {
		if i >= maxShortenedAlarms {
			others = append(others, t.GetId())
			continue
		}
		change := t.GetSeriesRetentionChange()
		next := []Step{{When: "shows the hidden series and times", Command: "muster series deletions --tenant " + shell.Word(t.GetId())}}
		if undoCommand != nil {
			next = append(next, Step{When: "brings the samples back", Command: undoCommand(t.GetId(), change)})
		}
		o.warn(alarmSeriesRetention, next, "tenant %s: %s", t.GetId(), ShortenedText(change))
	}
	if len(others) > 0 {
		o.warn(alarmSeriesRetention, []Step{{When: "shows the hidden series and times", Command: "muster series deletions"}},
			"series_retention is about to erase samples of %d more tenants: %s", len(others), state.ShortList(others))
	}
}
