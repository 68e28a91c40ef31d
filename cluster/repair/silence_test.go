package repair

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/tsdb"
)

// slowData is a store that takes a given time to read each series.
type slowData struct {
	*tsdb.DB
	delay time.Duration
}

func (d slowData) RepairQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := d.DB.RepairQuerier(key, mint, maxt)
	return slowQuerier{q, d.delay}, err
}

type slowQuerier struct {
	storage.ChunkQuerier
	delay time.Duration
}

func (q slowQuerier) Select(ctx context.Context, sorted bool, hints *storage.SelectHints, ms ...*labels.Matcher) storage.ChunkSeriesSet {
	return slowSet{q.ChunkQuerier.Select(ctx, sorted, hints, ms...), q.delay, ctx.Done()}
}

type slowSet struct {
	storage.ChunkSeriesSet
	delay    time.Duration
	canceled <-chan struct{}
}

func (s slowSet) Next() bool {
	select {
	case <-time.After(s.delay):
	case <-s.canceled:
	}
	return s.ChunkSeriesSet.Next()
}

func TestADigestTimesOutOnlyWithoutProgress(t *testing.T) {
	const slow = 2 * defaultRecvTimeout / series
	for name, c := range map[string]struct {
		delay  time.Duration
		queued bool
		want   error
	}{
		"large":                  {delay: slow},
		"behind another request": {delay: slow, queued: true},
		"hung disk":              {delay: time.Hour, want: errRecvTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			testkit.Long(t)
			testkit.Bubble(t, func(t *testing.T) {
				b := newTestCluster(t, 3)
				n1, n2, from := b.nodes[0], b.nodes[1], time.Now().Add(-time.Hour).Truncate(time.Minute)
				for i := range series {
					b.write(i, from, 60, "n2")
				}
				b.missing("n2", "n2", from, 2)
				b.down["n3"] = true
				server := NewServer(b.State, slowData{n1.DB, c.delay}, n1.marks, n1.missed, n1.custodian.Kept)
				b.serve(n1, stubDigests{digests: func(r *peerpb.DigestsRequest, stream grpc.ServerStreamingServer[peerpb.TenantDigest]) error {
					if c.queued {
						go server.Digests(r, discardedDigests{stream})
						time.Sleep(time.Second)
					}
					return server.Digests(r, stream)
				}})
				require.ErrorIs(t, n2.healer.round(t.Context()), c.want)
				if c.want == nil {
					b.requireCopies(series, 60)
				}
			})
		})
	}
}

type discardedDigests struct{ grpc.ServerStream }

func (discardedDigests) Send(*peerpb.TenantDigest) error { return nil }

func TestARunningRepairLeavesAMemberWhoseDiskHangs(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		const detection = 20 * time.Second
		b := newTestCluster(t, 3)
		n1, h, began := b.nodes[0], b.nodes[1].healer, time.Now()
		b.write(0, began.Add(-time.Hour), 10, "n2")
		b.missing("n3", "n2", began.Add(-time.Hour), 2)
		b.serve(n1, NewServer(b.State, slowData{n1.DB, time.Hour}, n1.marks, n1.missed, n1.custodian.Kept))
		h.cfg.Health = func() []*clusterpb.Health {
			all := b.health()
			all[1].Report.SelfCheck = &clusterpb.SelfCheck{FaultyLinks: []*clusterpb.Link{{Node: "n1", DiskHangs: time.Since(began) > detection}}}
			return all
		}
		require.NoError(t, h.round(t.Context()))
		require.WithinRange(t, time.Now(), began.Add(detection), began.Add(detection+2*blockedCheckInterval))
		b.requireCopies(1, 10)
	})
}
