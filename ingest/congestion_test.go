package ingest

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/prometheus/prompb"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/replica"
	"github.com/muster-metrics/muster/ingest/wire"
	"github.com/muster-metrics/muster/ingest/writetest"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// slowStorage discards samples. Like a TSDB, it appends one share at a time.
type slowStorage struct {
	replica.Storage
	turn      chan struct{}
	perSample time.Duration
	// delay returns the time for which a share with the given first timestamp waits without blocking others.
	delay func(t int64) time.Duration
}

func (s slowStorage) Append(ctx context.Context, _ string, _ uint64, share *wire.Reader, _, _ bool, out []peerpb.Outcome) (uint64, int, error) {
	share.Next()
	first, _ := share.Time()
	time.Sleep(s.delay(first))
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return 0, 0, ctx.Err()
	}
	time.Sleep(time.Duration(len(out)) * s.perSample)
	<-s.turn
	for i := range out {
		out[i] = peerpb.Outcome_STORED
	}
	return 1, 0, nil
}

func newSlowBed(t *testing.T, nodes int, perSample time.Duration, delay func(int64) time.Duration) *bed {
	b := newBed(t, nodes, func(c *Config) { c.QuorumTimeout = 0 })
	for _, n := range b.nodes {
		n.stored.Storage = slowStorage{n.storage, make(chan struct{}, 1), perSample, delay}
	}
	b.shared(3, 2, tenantID)
	t.Cleanup(func() { time.Sleep(time.Minute) }) // for the shares that are still queued
	return b
}

// offer sends requests of 2,000 samples at a fixed interval, and returns how many were acknowledged within the
// five seconds for which an OpenTelemetry Collector waits.
func (b *bed) offer(requests int, interval, age time.Duration) int {
	req := writetest.Samples(100, now()-age.Milliseconds(), 1)
	for i := range req.Timeseries {
		s := &req.Timeseries[i]
		for k := range int64(19) {
			s.Samples = append(s.Samples, prompb.Sample{Timestamp: s.Samples[0].Timestamp + 1 + k, Value: 1})
		}
	}
	body := encode(b.t, req)
	var acked atomic.Int64
	var senders sync.WaitGroup
	for i := range requests {
		senders.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			res := b.nodes[i%len(b.nodes)].postRaw(body, func(r *http.Request) { *r = *r.WithContext(ctx) })
			if res.Code == http.StatusNoContent {
				acked.Add(1)
			}
		})
		time.Sleep(interval)
	}
	senders.Wait()
	return int(acked.Load())
}

func TestThroughputLevelsOffUnderOverload(t *testing.T) {
	testkit.Long(t)
	for _, nodes := range []int{3, 5} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			testkit.Bubble(t, func(t *testing.T) {
				const perSample, requests = 50 * time.Microsecond, 800
				b := newSlowBed(t, nodes, perSample, func(int64) time.Duration { return 0 })
				perRequest := 2000 * perSample * 3 / time.Duration(nodes)
				require.Greater(t, b.offer(requests, perRequest/2, 0), requests/2*8/10)
			})
		})
	}
}

func TestABurstToDistantReplicasIsNotRefused(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		b := newSlowBed(t, 3, time.Microsecond, func(int64) time.Duration { return 300 * time.Millisecond })
		require.Equal(t, 600, b.offer(600, 0, 0))
	})
}

func TestAWaitingBacklogDoesNotDelayCurrentSamples(t *testing.T) {
	testkit.Bubble(t, func(t *testing.T) {
		began := now()
		b := newSlowBed(t, 3, 0, func(at int64) time.Duration {
			if at < began {
				return 20 * time.Second
			}
			return 0
		})
		var backlog sync.WaitGroup
		backlog.Go(func() { b.offer(150, 0, 9*time.Minute) })
		synctest.Wait()
		require.Equal(t, 30, b.offer(30, 100*time.Millisecond, 0))
		backlog.Wait()
	})
}
