package repair

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
)

// A source that restarts or resets a connection between two heartbeats fails a copy pass, and
// the cluster looks unchanged afterwards.
func TestABackfillBacksOffOnlyAfterARepeatedFailure(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow())
		b.loseDisk(1, time.Now())
		b.assign()
		copier, dials := b.nodes[1].copier, atomic.Int64{}
		copier.cfg.Dial = func(context.Context, string) (*grpc.ClientConn, error) {
			dials.Add(1)
			time.Sleep(time.Second)
			return nil, errors.New("connection reset")
		}
		retries := func() bool {
			before := dials.Load()
			time.Sleep(time.Second)
			copier.round(t.Context())
			return dials.Load() > before
		}
		require.True(t, retries())
		require.True(t, retries(), "after the first failure")
		require.False(t, retries(), "after the second failure")
	})
}

// n3 stays down, so no pass can succeed. Every pass still finds new live samples on n1, because the
// current window is among the incomplete ones.
func TestLiveWritesDoNotResetTheBackoffOfABackfill(t *testing.T) {
	for name, moved := range map[string]bool{"writes reach the target late": false, "slots have moved to a new node": true} {
		t.Run(name, func(t *testing.T) {
			onCopies(t, func(t *testing.T, b *testCluster) {
				const every, rounds = 5 * time.Second, 60
				b.writeMinute(inClosedWindow())
				b.loseDisk(1, time.Now())
				b.assign()
				if moved {
					b.join("n4")
					b.settle(time.Now().UnixMilli())
				}
				n2, passes := b.nodes[1], 0
				n2.copier.cfg.Every, b.down["n3"] = every, true
				for range rounds {
					at, retryAt := time.Now(), n2.copier.retryAt
					time.Sleep(every)
					for i := range series {
						b.write(i, at, 1, "n2", "n3")
						if moved {
							b.write(i, at, 1, "n1", "n3", "n4")
						}
					}
					n2.copier.round(t.Context())
					if n2.copier.retryAt != retryAt {
						passes++
					}
					for i := 0; !moved && i < series; i++ {
						b.write(i, at, 1, "n1", "n3")
					}
				}
				require.NotNil(t, n2.copier.Progress())
				require.LessOrEqual(t, passes, 10, "failed passes in %s, which left %d blocks", every*rounds, len(b.blocks(n2)))
			})
		})
	}
}

// The first pass copies all samples from n1 while n3 restarts. The second pass therefore copies
// nothing, but it completes every window except one, in which n3 resets a connection.
func TestABackfillThatCompletesWindowsIsRetriedSoon(t *testing.T) {
	onCopies(t, func(t *testing.T, b *testCluster) {
		b.writeMinute(inClosedWindow())
		b.loseDisk(1, time.Now())
		b.assign()
		copier, restarting, resets := b.nodes[1].copier, true, 1
		copier.cfg.Every = 5 * time.Second
		copier.cfg.Dial = func(ctx context.Context, node string) (*grpc.ClientConn, error) {
			if node == "n3" && restarting {
				return nil, errors.New("connection refused")
			}
			if node == "n3" && resets > 0 {
				resets--
				return nil, errors.New("connection reset")
			}
			time.Sleep(time.Minute) // the time that a comparison takes
			return b.dial(ctx, node)
		}
		left := func() int {
			return len(copier.missingWindows(copier.assigned(b.State()), copier.oldestSample(b.State())))
		}
		copier.round(t.Context())
		before := left()
		restarting = false
		time.Sleep(5 * time.Second)
		copier.round(t.Context())
		require.Greater(t, before, 1)
		require.Equal(t, 1, left())
		require.LessOrEqual(t, time.Until(copier.retryAt), maxBackoff, "pause after completing %d of %d windows", before-1, before)
	})
}

// n3 returns, and is out of contact again from the second window of the gap on, so no request to it
// fails. The gap is closed only for the tenants that do not need n3.
func TestAGapEndsOnceAReplicaThatLeftDuringTheAttemptIsBack(t *testing.T) {
	withCopiedEpochs(t, 5, 3, func(t *testing.T, b *testCluster) {
		tenants := []tsdb.Settings{{Key: b.key}}
		for i := range 10 {
			id := fmt.Sprint("small", i)
			b.Apply(&clusterpb.PutTenant{Id: id, Spec: &clusterpb.TenantSpec{Shards: new(int64(1))}})
			tenants = append(tenants, tsdb.Settings{Key: keyOf(b.State().Tenant(id))})
		}
		for _, p := range b.nodes {
			p.DB.SetTenants(tenants, nil)
		}
		n2, from := b.nodes[1], time.Now().Add(-4*time.Hour)
		n2.healer.cfg.Every = 5 * time.Second
		b.writeMinute(from, "n2")
		require.NoError(t, n2.DB.Gaps().Declare(from, time.Now()))
		poll := func(d time.Duration) {
			for range d / (5 * time.Second) {
				require.NoError(t, n2.healer.fillGaps(t.Context()))
				time.Sleep(5 * time.Second)
			}
		}
		b.down["n3"] = true
		poll(time.Minute)
		b.down["n3"] = false
		n2.healer.cfg.Dial = func(ctx context.Context, node string) (*grpc.ClientConn, error) {
			conn, err := b.dial(ctx, node)
			b.down["n3"] = b.down["n3"] || node == "n3"
			return conn, err
		}
		poll(time.Minute)
		require.NotEmpty(t, n2.DB.Gaps().All())
		n2.healer.cfg.Dial, b.down["n3"] = b.dial, false
		poll(10 * time.Minute)
		soon := n2.DB.Gaps().All()
		poll(gapBackoff)
		require.Empty(t, n2.DB.Gaps().All(), "after the long backoff")
		require.Empty(t, soon, "ten minutes after n3 came back")
	})
}
