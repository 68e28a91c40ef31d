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
)

// Config of an Ingester. The zero value works.
type Config struct {
	admit.Config
	// AcceptSampleAge makes reads look for samples that are this much older than their write. It
	// returns once View.MaxSampleAge may say so. If it is nil, writes with older samples are
	// deferred.
	AcceptSampleAge func(ctx context.Context, age time.Duration) error
	// ChooseSenders returns when choices of preferred senders are in the control state. If it is nil, no sender is
	// ever preferred.
	ChooseSenders func(ctx context.Context, choices []*clusterpb.SenderChoice) error
	// QuorumTimeout is how long a write waits for its quorum. Default 5s.
	QuorumTimeout time.Duration
	// PeerBytes bounds the shares that are queued or sent to one peer, and those that wait for this
	// node's storage after their writes were answered. Default 128 MiB.
	PeerBytes int64
	// PeerAge is how long a store may leave a share unanswered. Default 60s.
	PeerAge time.Duration
	// MinInterval lengthens the intervals of periodic jobs and reconnections, to save CPU time in simulations.
	MinInterval time.Duration
	// CommitTimeout is how long a write waits for a change of the control state, such as the
	// creation of its tenant. Default DefaultCommitTimeout.
	CommitTimeout time.Duration
	// PreviousViewWait is how long this node continues to write by the previous slot table after a
	// change, so that the other nodes have seen the new one when it is used; see previousView.
	// Default 150ms; negative turns it off.
	PreviousViewWait time.Duration
	// RequestHeartbeat requests a heartbeat now, because this node needs tokens from the leader, or
	// has a newer revision to announce although the view is the same; may be nil.
	RequestHeartbeat func()
	// CloseWait is how long Close waits for shares that wait for this node's storage to begin.
	// Shares that the storage has begun are always waited for. Default 5s.
	CloseWait time.Duration
	// InOrderWindow is how far behind the newest sample of a tenant its storages accept the first
	// sample of a series in order. Default 1h.
	InOrderWindow time.Duration
	// PeerStreams is the number of streams to each peer. Default one per core, at most 4.
	PeerStreams int
	// Missed records the times of samples that did not reach a store. Default: a record that
	// nobody reads.
	Missed *quorum.Missed
	// Refused hears of which Unix minutes this node has refused samples that other replicas may store;
	// may be nil.
	Refused func(tenant string, minutes []int64)
	// Tracer traces writes from the request to the storages; may be nil.
	Tracer trace.Tracer
	// Now is this node's clock. Default time.Now.
	Now func() time.Time
}

// DefaultCommitTimeout is Config.CommitTimeout in production.
const DefaultCommitTimeout = 5 * time.Second

func (c Config) withDefaults() Config {
	c.Config = c.Config.WithDefaults()
	c.CommitTimeout = cmp.Or(c.CommitTimeout, DefaultCommitTimeout)
	c.QuorumTimeout = cmp.Or(c.QuorumTimeout, 5*time.Second)
	c.PeerBytes = c.Within(cmp.Or(c.PeerBytes, 128<<20), 16)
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
