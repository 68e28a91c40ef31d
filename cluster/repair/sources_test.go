package repair

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
	"github.com/muster-metrics/muster/scripts/testkit/apitest"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// missAll makes n2 miss one minute of every series.
func (b *testCluster) missAll() *testNode {
	from := time.Now().Add(-10 * time.Minute).Truncate(time.Minute)
	for i := range series {
		b.write(i, from, 30, "n2")
	}
	b.missing("n1", "n2", from, 1)
	return b.nodes[1]
}

func TestWhatSeveralReplicasSendIsOneBlock(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 5)
		n2 := b.missAll()
		require.NoError(t, n2.healer.round(t.Context()))
		b.requireCopies(series, 30)
		blocks, err := os.ReadDir(filepath.Join(n2.DB.Path(b.key), tsdb.ArchiveName))
		require.NoError(t, err)
		require.Len(t, blocks, 1)
	})
}

// onStreams intercepts the calls of one gRPC method to member p with the function f, which can call
// its open argument to make the real call.
func (b *testCluster) onStreams(p *testNode, method string, f func(open func() (grpc.ClientStream, error)) (grpc.ClientStream, error)) {
	to := p.Conn()
	conn := apitest.Connect(b.t, to.Target(), grpc.WithStreamInterceptor(
		func(ctx context.Context, desc *grpc.StreamDesc, _ *grpc.ClientConn, called string, _ grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
			open := func() (grpc.ClientStream, error) { return to.NewStream(ctx, desc, called, opts...) }
			if called == method {
				return f(open)
			}
			return open()
		}))
	p.SetConn(conn)
}

// sendsNoSeries makes a member serve digests but fail requests for series.
func (b *testCluster) sendsNoSeries(p *testNode) {
	b.onStreams(p, peerpb.Read_Select_FullMethodName, func(func() (grpc.ClientStream, error)) (grpc.ClientStream, error) {
		return nil, errors.New("it died")
	})
}

// hangsAfter makes a member's response streams hang after the given number of messages. It returns
// a counter of the calls.
func (b *testCluster) hangsAfter(p *testNode, method string, messages int) (calls *int) {
	calls = new(int)
	b.onStreams(p, method, func(open func() (grpc.ClientStream, error)) (grpc.ClientStream, error) {
		*calls++
		s, err := open()
		return &hungStream{s, messages}, err
	})
	return calls
}

type hungStream struct {
	grpc.ClientStream
	left int
}

func (s *hungStream) RecvMsg(m any) error {
	if s.left--; s.left < 0 {
		return errRecvTimeout
	}
	return s.ClientStream.RecvMsg(m)
}

// secondTenant creates a tenant that only the given nodes serve.
func (b *testCluster) secondTenant(on ...*testNode) {
	other := tsdb.Key{Tenant: "other", Incarnation: b.PutTenant("other")}
	for _, p := range on {
		p.DB.SetTenants([]tsdb.Settings{{Key: b.key}, {Key: other}}, nil)
	}
}

func TestOthersSendWhatAFailedReplicaWasTo(t *testing.T) {
	onClusters(t, func(t *testing.T, b *testCluster) {
		n2 := b.missAll()
		b.sendsNoSeries(b.nodes[0])
		require.NoError(t, n2.healer.round(t.Context()))
		b.requireCopies(series, 30)
	})
}

func TestAReplicaThatSentNothingIsNotHeard(t *testing.T) {
	onClusters(t, func(t *testing.T, b *testCluster) {
		n2 := b.missAll()
		for _, p := range b.nodes {
			b.sendsNoSeries(p)
		}
		require.ErrorIs(t, n2.healer.round(t.Context()), errTooFewReplicas)
		require.NotEmpty(t, b.nodes[0].missed.Stores(), "the note stays")
	})
}

// n1 discovers a damaged block after it has sent its digest, so it reports a loss of samples
// together with its series. n3 has all samples.
func TestAReplicaThatLostSamplesAfterItsDigestIsNotWhole(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n1, n2 := b.nodes[0], b.missAll()
		require.NoError(t, n1.DB.Cut(t.Context(), b.key))
		blocks, err := tsdb.BlocksIn(n1.DB.Path(b.key))
		require.NoError(t, err)
		b.onStreams(n1, peerpb.Read_Select_FullMethodName, func(open func() (grpc.ClientStream, error)) (grpc.ClientStream, error) {
			require.NoError(t, os.Truncate(filepath.Join(blocks[0].Dir, "chunks", "000001"), 100))
			require.ErrorIs(t, n1.DB.CheckBlock(t.Context(), b.key, blocks[0].ULID), blockdir.ErrDamaged)
			return open()
		})
		require.NoError(t, n2.healer.round(t.Context()))
		require.Len(t, b.samples(n2), series, "gaps of n1: %v", n1.DB.Status(b.key).Gaps)
	})
}

// n1 cannot open a second tenant, and n3 fails requests for series. n1 can still send all samples
// of the tenant "acme".
func TestAReplicaWithABrokenTenantStillSendsTheOthers(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2 := b.missAll()
		b.secondTenant(n2, b.nodes[2])
		b.sendsNoSeries(b.nodes[2])
		require.NoError(t, n2.healer.round(t.Context()))
		require.Len(t, b.samples(n2), series)
	})
}

func TestAMemberWhoseSeriesHangIsWaitedForOnce(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n2, waits := b.missAll(), b.hangsAfter(b.nodes[0], peerpb.Read_Select_FullMethodName, 0)
		require.NoError(t, n2.healer.round(t.Context()))
		b.requireCopies(series, 30)
		require.Equal(t, 1, *waits)
	})
}

// n1's disk starts to hang after the first tenant's digest.
func TestAMemberWhoseDigestHangsIsNotAskedForSeries(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		b := newTestCluster(t, 3)
		n1, n2 := b.nodes[0], b.missAll()
		b.secondTenant(b.nodes...)
		b.hangsAfter(n1, peerpb.Repair_Digests_FullMethodName, 1)
		asked := b.hangsAfter(n1, peerpb.Read_Select_FullMethodName, 0)
		require.NoError(t, n2.healer.round(t.Context()))
		b.requireCopies(series, 30)
		require.Zero(t, *asked)
	})
}
