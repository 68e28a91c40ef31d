package prom

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
)

func TestABucketOutageFailsNoQueryWithinTheRetentionOfANewTenant(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		g := apitest.NewGateway(t)
		b := gatewayCluster(t, 3, g)
		b.ApplyAt(ms(2*oneDay), &clusterpb.PutTenant{Id: "a"})
		b.write(b.AddTenant("a"), labels.FromStrings("__name__", "m"), sample{ms(time.Minute), 1})
		g.Stop()
		m, week := b.members[0], "sum(count_over_time(m[7d]))"
		requireValue(t, m, "a", week, 1)
		b.bucket.Now = func() time.Time { return base.Add(time.Hour) }
		m.query("a", week).requireValueAndWarning(t, 1, "out of date")
		m.query("a", countAll).requireIncomplete(t)
	})
}
