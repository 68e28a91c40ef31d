package ingest

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/memory"
)

// Config configures an Ingester. The zero value is valid.
type Config struct {
	admit.Config
	// AcceptSampleAge asks the cluster to raise the maximum age that samples may have when they are
	// written, so that queries account for such late samples. It returns once the change is
	// committed, so that View.MaxSampleAge will reflect it. If it is nil, senders of older samples
	// are asked to retry.
	AcceptSampleAge func(ctx context.Context, age time.Duration) error
	// ChooseSenders commits to the Raft state which sender of each HA group, such as a Prometheus
	// pair, is preferred in deduplication. If it is nil, no sender is ever preferred.
	ChooseSenders func(ctx context.Context, choices []*clusterpb.SenderChoice) error
	// QuorumTimeout is how long a write waits for its quorum. Default 5s.
	QuorumTimeout time.Duration
	// PeerBytes limits the size of the shares that are queued for or in flight to one peer. It also
	// limits the shares that still wait for this node's storage after the response to their write.
	// Default 128 MiB.
	PeerBytes int64
	// PeerAge is how long a store may take to respond to a share. Default 60s.
	PeerAge time.Duration
	// MinInterval is a lower bound on the intervals of periodic jobs and on the maximum reconnection
	// backoff. Simulations raise it to save CPU time.
	MinInterval time.Duration
	// CommitTimeout is how long a write waits for a change of the control state, such as the
	// creation of its tenant. Default DefaultCommitTimeout.
	CommitTimeout time.Duration
	// PreviousViewWait is how long this node keeps routing writes with the previous slot table
	// after a change, to give the other nodes time to see the new table; see previousView. Default
	// 150ms; a negative value disables the wait.
	PreviousViewWait time.Duration
	// RequestHeartbeat triggers an early heartbeat to the leader. It is called when this node needs more
	// of a tenant's rate limit from the leader, or when the revision that this node reports in heartbeats
	// (Ingester.Announced) has advanced without a call of SetView. It may be nil.
	RequestHeartbeat func()
	// CloseWait is how long Close waits for the local storage to start appending queued shares.
	// Close always waits for appends that have started. Default 5s.
	CloseWait time.Duration
	// InOrderWindow is how much older than a tenant's newest sample the first sample of a series
	// may be and still be accepted in order by the storage. Default 1h.
	InOrderWindow time.Duration
	// PeerStreams is the number of streams to each peer. Default one per CPU, at most 4.
	PeerStreams int
	// Missed records the timestamps of samples that did not reach a store, so that they can be
	// repaired later. The default is a private record that is never read.
	Missed *quorum.Missed
	// Refused is called when this node has refused samples that other replicas may have stored. It
	// receives their timestamps as minutes since the Unix epoch. It may be nil.
	Refused func(tenant string, minutes []int64)
	// Arrivals may be nil.
	Arrivals Arrivals
	// Tracer traces writes from the request to the storage of each replica. It may be nil.
	Tracer trace.Tracer
	// Now is this node's clock. Default time.Now.
	Now func() time.Time
}

// DefaultCommitTimeout is the default of Config.CommitTimeout.
const DefaultCommitTimeout = 5 * time.Second

func (c Config) withDefaults() Config {
	c.Config = c.Config.WithDefaults()
	c.CommitTimeout = cmp.Or(c.CommitTimeout, DefaultCommitTimeout)
	c.QuorumTimeout = cmp.Or(c.QuorumTimeout, 5*time.Second)
	c.PeerBytes = c.Within(cmp.Or(c.PeerBytes, 128<<20), memory.PeerQueue)
	c.PeerAge = cmp.Or(c.PeerAge, time.Minute)
	c.PreviousViewWait = cmp.Or(c.PreviousViewWait, 150*time.Millisecond)
	c.CloseWait = cmp.Or(c.CloseWait, 5*time.Second)
	c.InOrderWindow = cmp.Or(c.InOrderWindow, time.Hour)
	c.PeerStreams = cmp.Or(c.PeerStreams, min(runtime.GOMAXPROCS(0), 4))
	if c.Missed == nil {
		c.Missed = quorum.NewMissed()
	}
	if c.Refused == nil {
		c.Refused = func(string, []int64) {}
	}
	if c.ChooseSenders == nil {
		c.ChooseSenders = func(context.Context, []*clusterpb.SenderChoice) error { return errors.ErrUnsupported }
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.RequestHeartbeat == nil {
		c.RequestHeartbeat = func() {}
	}
	return c
}
