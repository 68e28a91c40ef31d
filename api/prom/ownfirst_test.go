package prom

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

func (m *member) replaying(tenant string) {
	m.opening = func(key tsdb.Key) error {
		if key.Tenant == tenant {
			return tsdb.ErrNotReady
		}
		return nil
	}
}

func TestATenantThatReplaysHereDoesNotHideTheNextOnes(t *testing.T) {
	testkit.Long(t)
	twoTenants := func(t *testing.T, nodes int) *testCluster {
		b := newTestCluster(t, nodes, nodes)
		b.write(b.AddTenant("a"), labels.FromStrings("__name__", "m", "of", "a"), sample{ms(0), 1})
		b.write(b.AddTenant("b"), labels.FromStrings("__name__", "m", "of", "b"), sample{ms(0), 2})
		b.members[0].replaying("a")
		return b
	}
	t.Run("one node, partial answer", func(t *testing.T) {
		testkit.Bubble(t, func(t *testing.T) {
			got := ask(t, twoTenants(t, 1).members[0].api.AllTenants(), "query", instant("m", "partial_response", "true"))
			require.Contains(t, string(got.Data), `"of":"b"`, "%s %v", got.Error, got.Warnings)
		})
	})
	t.Run("each tenant has two of three", func(t *testing.T) {
		testkit.Bubble(t, func(t *testing.T) {
			b := twoTenants(t, 3)
			b.members[1].replaying("b")
			ask(t, b.members[0].api.AllTenants(), "query", instant("m")).requireComplete(t)
		})
	})
}

func (b *testCluster) writeSeries(key tsdb.Key, series int) {
	for i := range series {
		b.write(key, labels.FromStrings("__name__", "m", "i", fmt.Sprint(i)), sample{ms(time.Minute), 1})
	}
}

// stalled is a server stream whose client has stopped reading.
type stalled struct {
	grpc.ServerStream
	ctx   context.Context
	began func()
}

func (s stalled) Context() context.Context { return s.ctx }

func (s stalled) Send(*peerpb.SelectResponse) error {
	s.began()
	<-s.ctx.Done()
	return s.ctx.Err()
}

func TestMemoryThatWasOnlyLentRefusesNoQuery(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 1, 1, func(c *Config) {
			c.Memory = fixedMemory(128 << 20)
			c.Local.LimitMemory(c.Memory)
		})
		key, m := b.AddTenant("a"), b.members[0]
		b.writeSeries(key, 8000)
		large := func() reply { return ask(t, m.api.Tenant("a"), "query_range", overRange("count(m)", 70)) } // this query needs 20 MiB of the 32 MiB that one query may use
		large().requireComplete(t)

		ctx, leave := context.WithCancel(t.Context())
		var reads sync.WaitGroup
		defer reads.Wait()
		defer leave()
		for range 14 { // simulate selects from other members whose engines have not started reading the results
			began := make(chan struct{})
			req := &peerpb.SelectRequest{
				Tenant: key.Tenant, Incarnation: key.Incarnation, MinTime: ms(time.Hour), MaxTime: ms(0), SkipChunks: true,
				Matchers: read.EncodeMatchers([]*labels.Matcher{matchEverything}),
			}
			reads.Go(func() { _ = m.reader.Select(req, stalled{ctx: ctx, began: sync.OnceFunc(func() { close(began) })}) })
			<-began
		}
		large().requireComplete(t)
	})
}
