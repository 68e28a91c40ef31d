package prom

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// acceptLate makes the cluster accept late samples for the next hour.
func (b *testCluster) acceptLate(now int64, late time.Duration) {
	b.t.Helper()
	b.ApplyAt(now, &clusterpb.AcceptLate{
		LatenessMs: late.Milliseconds(), ForMs: time.Hour.Milliseconds(),
	})
}

// TestLateSamplesAreReadFromTheNodesThatStoredThem moves a slot after the samples' timestamps but
// before they are written. The querying node learns that the cluster accepts late samples only
// while the query runs.
func TestLateSamplesAreReadFromTheNodesThatStoredThem(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		var b *testCluster
		var asker *member
		confirm := func(context.Context) (uint64, error) { // confirm the revision as the leader would, and deliver the change to the querying node
			defer asker.state.Store(nil)
			return b.State().Revision(), nil
		}
		b = newTestCluster(t, 3, 3, func(c *Config) { c.ReadPoint = confirm })
		key, ls := b.AddTenant("a"), labels.FromStrings("__name__", "m")
		old := b.replicas(key, ls)
		gone, left := old[1], old[2]
		asker = old[0]
		b.Join("n4")
		joined := b.start("n4")
		b.move(key, left, joined)
		asker.state.Store(b.State())
		b.acceptLate(ms(20*time.Second), 12*time.Hour)
		for _, m := range []*member{gone, joined} { // write to a quorum of the new replicas
			m.write(key, ls, sample{ms(6 * time.Hour), 2})
		}
		gone.Stop()
		then := fmt.Sprint(base.Add(-6 * time.Hour).Unix())
		require.Contains(t, asker.query("a", "m", "time", then).requireComplete(t), `"2"`)
	})
}

// TestAGapCoversTheLateSamplesWrittenInIt checks that lost writes make queries for older timestamps
// incomplete only if the cluster accepted late samples at the time of the loss.
func TestAGapCoversTheLateSamplesWrittenInIt(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3, 3)
		load(b, b.AddTenant("a"))
		then := fmt.Sprint(base.Add(-6 * time.Hour).Unix())
		b.members[2].Stop()
		b.members[1].status = gap(ms(40*time.Minute), ms(30*time.Minute))
		b.members[0].query("a", "m", "time", then).requireComplete(t)
		b.acceptLate(ms(20*time.Minute), 12*time.Hour)
		b.members[0].query("a", "m", "time", then).requireComplete(t)
		b.members[1].status = gap(ms(15*time.Minute), ms(10*time.Minute))
		require.Contains(t, b.members[0].query("a", "m", "time", then).requireIncomplete(t), "missing n2, n3")
	})
}

// Only the other members have the late series, and the querying node has nothing of that time.
func TestLookupsFindLateSamplesBeforeTheHeadsOfOtherMembers(t *testing.T) {
	b := newTestCluster(t, 3, 3)
	key := b.AddTenant("a")
	b.write(key, labels.FromStrings("__name__", "up"), sample{ms(0), 1})
	for _, m := range b.members[1:] {
		m.write(key, labels.FromStrings("__name__", "m", "site", "edge"), sample{ms(20 * time.Hour), 1})
	}
	then := fmt.Sprintf("start=%d&end=%d", ms(21*time.Hour)/1000, ms(19*time.Hour)/1000)
	api := b.members[0].api.Tenant("a")
	require.JSONEq(t, `["__name__","site"]`, ask(t, api, "labels", then).requireComplete(t))
	require.JSONEq(t, `["edge"]`, ask(t, api, "label/site/values", then+"&match[]=m").requireComplete(t))
}
