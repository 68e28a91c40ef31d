package ship

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// The tests that use shiptest cannot be in this package, which shiptest imports. This file exports names for them.

const (
	IdentityFile     = identityFile
	MaxFormerBuckets = maxFormerBuckets
	MaxHeld          = maxHeld
	ProbeEvery       = probeEvery
)

var (
	ErrInputsChanged = errInputsChanged
	ErrNewDeletion   = errNewDeletion
	ErrOtherBucket   = errOtherBucket
)

type Changes = changes

// CompareCandidates returns a negative number if node a comes before node b as the builder of a window.
func CompareCandidates(a, b string, w layout.Window) int {
	return candidate{node: a, window: w}.compare(candidate{node: b, window: w})
}

func (b *MonitoredBucket) Bind(l *Ledger) { b.bind(l) }

func (l *Ledger) Path() string                { return l.path }
func (l *Ledger) FormerPath() string          { return l.formerPath() }
func (l *Ledger) Leave(bucketID string) error { return l.leave(bucketID) }
func (l *Ledger) Rewrite() error              { return l.rewrite() }

func (l *Ledger) AlsoIn(block ulid.ULID, current string) catalogue.Buckets {
	return l.alsoIn(block, current)
}

func (l *Ledger) MarkPartShipped(w layout.Window, b blockdir.Block, now time.Time) error {
	return l.markPartShipped(w, b, now)
}

func (s *Shipper) BucketID() string                       { return s.bucketID() }
func (s *Shipper) ScratchDir() string                     { return s.scratchDir() }
func (s *Shipper) Progress() *atomic.Uint64               { return &s.progress }
func (s *Shipper) FailuresMetric() *prometheus.CounterVec { return s.m.failures }
func (s *Shipper) PendingMetric() prometheus.Collector    { return s.m.pending }
func (s *Shipper) PendingBlocks() (n int, oldest int64)   { return s.pendingBlocks() }
func (s *Shipper) States() map[tsdb.Key]*sourceState      { return s.states }
func (s *Shipper) KeepStates(sources []layout.Source)     { s.keepStates(sources) }

func (s *Shipper) List(ctx context.Context, state *sourceState, forced bool) {
	s.list(ctx, state, forced)
}

func (s *Shipper) ListAll(ctx context.Context, forced bool) { s.listAll(ctx, forced) }

func (s *Shipper) ScanAll(ctx context.Context, forced bool) (int, error) {
	return s.scanAll(ctx, forced)
}

func (s *sourceState) Listed() Changes { return s.listed }
