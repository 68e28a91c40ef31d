package life

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// retentionList is a series_retention. Its first entry overlaps the second, so that their order decides.
type retentionList struct {
	label  string // of the first entry; any other than id is a typo
	others time.Duration
}

const shortKeep = 2 * day

func (l retentionList) String() string {
	return fmt.Sprintf(`[{match: 'm{%s=~".*[048]"}', keep: 100y}, {match: 'm{id=~".*[02468]"}', keep: %v}, {keep: %v}]`, l.label, shortKeep, l.others)
}

// keepOf returns how long the list keeps a series, or 0 for ever.
func (l retentionList) keepOf(series int) time.Duration {
	switch digit := series % 10; {
	case l.label == "" || (digit%4 == 0 && l.label == "id"):
		return 0
	case digit%2 == 0:
		return shortKeep
	default:
		return l.others
	}
}

// cutoff returns the time before which a keep has expired samples, in Unix milliseconds.
func cutoff(keep time.Duration, now time.Time) int64 {
	step := (2 * day).Milliseconds()
	if keep >= 14*day {
		step *= 7
	}
	return now.Add(-keep).UnixMilli() / step * step
}

// expiresBy reports whether the list has expired a sample at a time.
func (l retentionList) expiresBy(p point, now time.Time) bool {
	keep := l.keepOf(p.series)
	return keep != 0 && p.at < cutoff(keep, now)
}

// keepSeries gives the tenant with imports a series_retention, or shortens it, or corrects a typo in time. The list stays,
// so its steps meet the later actions.
func (x *chaos) keepSeries() {
	t := x.tenants[1]
	if t.list.label == "" {
		x.importOldBlocks(t)
	}
	if t.list.label == "" || !x.oneIn(3) {
		x.mistypeRetentionList(t)
	}
	next := retentionList{"id", 20 * day}
	if t.list.label != "" {
		next.others = pick(x, []time.Duration{t.list.others, 4 * day})
	}
	t.change(func() { t.list = next })
	x.operate("tenant", "set", t.name, "--series-retention", next.String(), "--now")
	x.sleep(x.upTo(deletionDelay))
	x.crash(pick(x, x.nodes))
	x.awaitSteps(t)
	x.awaitHistory(t)
}

// importOldBlocks gives a tenant samples on both sides of each cutoff.
func (x *chaos) importOldBlocks(t *tenant) {
	n, dir, first := x.historyNode(), filepath.Join(x.Dir, "import"), len(t.imported)
	for _, age := range []time.Duration{day, 5 * day, maxImportAge} {
		require.NoError(x.t, t.foreignBlock(time.Now().Add(-age)).Write(dir))
	}
	x.must(n, "bucket", "import", "--tenant", t.name, dir)
	t.change(func() {
		for i := range t.imported[first:] {
			t.imported[first+i].acked = time.Now().UnixMilli()
		}
	})
	require.NoError(x.t, os.RemoveAll(dir))
}

// mistypeRetentionList hands the series that are kept for ever to the next entry, and then sets the former list again.
func (x *chaos) mistypeRetentionList(t *tenant) {
	const alarm = "series_retention shortens the life"
	typo := retentionList{"di", shortKeep}
	d := &deletion{hiddenFrom: never, restoredFrom: never, selects: func(p point) bool { return typo.expiresBy(p, time.Now()) }}
	t.change(func() { t.deletions = append(t.deletions, d) })
	x.operate("tenant", "set", t.name, "--series-retention", typo.String(), "--now")
	x.awaitAlarm(x.nodes[0], alarm, true, time.Hour/2)
	x.sleep(x.upTo(deletionDelay / 4))
	former := "default"
	if t.list.label != "" {
		former = t.list.String()
	}
	x.operate("tenant", "set", t.name, "--series-retention", former)
	t.change(func() { d.restoredFrom = time.Now().UnixMilli() })
	x.sleep(2 * time.Second)
	x.awaitHistory(t)
}

// awaitSteps waits until the steps that are due now are final. From then on, no read may return their samples.
func (c *cluster) awaitSteps(t *tenant) {
	list, now := t.list, time.Now()
	c.await("the steps of series_retention are final", 2*day, func() error {
		records := c.nodes[0].run.Cluster.State().Tenant(t.name).GetDeletions().GetRecords()
		for _, keep := range []time.Duration{shortKeep, list.others} {
			if !slices.ContainsFunc(records, func(d *clusterpb.SeriesDeletion) bool {
				return d.GetKeepMs() == keep.Milliseconds() && d.GetFinal() != 0 && d.GetEndMs() >= cutoff(keep, now)-1
			}) {
				time.Sleep(5 * time.Minute)
				return fmt.Errorf("no final step for %v in %v", keep, records)
			}
		}
		return nil
	})
	expired := &deletion{hiddenFrom: time.Now().UnixMilli(), restoredFrom: never, selects: func(p point) bool { return list.expiresBy(p, now) }}
	t.change(func() { t.deletions = append(t.deletions, expired) })
}
