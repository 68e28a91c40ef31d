package prom

import (
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
)

// recreate deletes the tenant a and creates it again, and returns both incarnations.
func (b *testCluster) recreate(age time.Duration) (deleted, current tsdb.Key) {
	deleted = tsdb.Key{Tenant: "a", Incarnation: b.PutTenant("a")}
	b.ApplyAt(ms(age), &clusterpb.DeleteTenant{Id: "a", Now: true}, &clusterpb.PutTenant{Id: "a"})
	return deleted, b.AddTenant("a")
}

func TestACompactionAfterADeletionShowsNoSampleOfTheDeletedTenant(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		input := blockOf("a", ownCluster, seriesAt("secret ahead", time.Hour, 5*time.Minute))
		output := input
		output.ID, output.Sources = idOfAge(time.Minute), []ulid.ULID{input.ID}
		b := gatewayCluster(t, 3, apitest.NewGateway(t, output))
		deleted, current := b.recreate(10 * time.Minute)
		b.bucket.record(deleted, input)
		b.write(current, labels.FromStrings("__name__", "m"), sample{ms(time.Minute), 1})
		requireValue(t, b.members[0], "a", countAll, 1)
		b.bucket.Now = func() time.Time { return base.Add(time.Hour) }
		b.members[0].query("a", countAll).requireValueAndWarning(t, 1, "out of date")
	})
}
