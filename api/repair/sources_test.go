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

// missAll lets n2 miss a minute of all series.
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

// onStreams lets f stand between the others and a member, for the calls of one method. open makes the call.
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

// sendsNoSeries makes a member answer digests, and fail when it is asked for series.
func (b *testCluster) sendsNoSeries(p *testNode) {
	b.onStreams(p, peerpb.Read_Select_FullMethodName, func(func() (grpc.ClientStream, error)) (grpc.ClientStream, error) {
		return nil, errors.New("it died")
	})
}

// hangsAfter makes a member's answers hang after some messages. It counts the calls.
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
		return errHangs
	}
	return s.ClientStream.RecvMsg(m)
}

// secondTenant makes a tenant that some nodes serve.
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
		require.ErrorIs(t, n2.healer.round(t.Context()), errTooFew)
		require.NotEmpty(t, b.nodes[0].missed.Stores(), "the note stays")
	})
}

// n1 finds its block damaged after its digest. Its series come with a gap, and n3 has all.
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

// n1 cannot open another tenant, and n3 sends no series. n1 can send all of acme.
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

// The disk of n1 begins to hang after the digest of the first tenant.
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
