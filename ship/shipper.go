package ship

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/thanos-io/objstore"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/claim"
	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/deleted"
)

// Config configures a Shipper.
type Config struct {
	// Bucket receives the blocks.
	Bucket objstore.Bucket
	// Monitor verifies the ID of the Bucket, and makes a test write before uploads. If it is nil, neither happens.
	Monitor *MonitoredBucket
	Ledger  *Ledger
	// Node is this node's name.
	Node string
	// Members reaches the other nodes. If it is nil, this node ships only its own blocks.
	Members Members
	// Impaired reports whether this node should build only the windows that no other member offers. It may be nil.
	Impaired func() bool
	// CheckSpace returns an error unless a merge may write the given number of bytes to the disk of the
	// ledger. If it is nil, no check is made.
	CheckSpace func(bytes int64) error
	// BlockDuration is the length of a window. Default 2h.
	BlockDuration time.Duration
	// Sources lists the directories to ship from. It is called for each scan. Required.
	Sources func() []layout.Source
	// Confirm checks that a tenant still exists before its new blocks are uploaded. After an error,
	// the blocks wait for the next scan. If Confirm is nil, no check is made.
	Confirm func(context.Context, layout.Source) error
	// Check verifies a block before it is read, and when its meta.json cannot be read. After an
	// error, the block is not shipped. If Check is nil, blocks are assumed to be intact.
	Check func(context.Context, layout.Source, ulid.ULID) error
	// AwaitsCut reports whether a tenant has samples up to maxt that are not in a block yet. It may be nil.
	AwaitsCut func(key tsdb.Key, maxt int64) bool
	// NewID returns a block ID that names this process; see catalogue.Uploader. If it is nil, IDs are random.
	NewID func(time.Time) ulid.ULID
	// Deletions returns a tenant's deletions of series, of which uploads apply the final ones. It may be nil.
	Deletions func(tsdb.Key) deleted.Set
	// Uploads records in the bucket which blocks this cluster created. If it is nil, the blocks of
	// deleted tenants cannot be distinguished from other clusters' blocks.
	Uploads *layout.Uploads
	// Catalogue returns the current catalogue, or nil. Local blocks do not expire before the losses of one have been
	// applied, nor while Claim allows no uploads. Damaged returns UploadReport.Damaged. All three may be nil.
	Catalogue func() *catalogue.Catalogue
	Claim     func() error
	Damaged   func() map[ulid.ULID]string
	// Lacks selects UploadReport.Lacks. It is required with Catalogue.
	Lacks func(*catalogue.Loss) bool
	// Erased is tsdb.DB.ErasedCounts. It may be nil.
	Erased func(tsdb.Key) []tsdb.ErasedCount
	// Every is the interval between scans for new blocks. Default 30s.
	Every time.Duration
	// Drain is how long running uploads may continue after Run's context has ended. Default
	// 10s.
	Drain time.Duration
	Log   *slog.Logger
	Reg   prometheus.Registerer
	// Now returns the current time, for upload timestamps. Default time.Now.
	Now func() time.Time
}

// Every returns the scan interval for a block duration: a quarter of the duration, and at most 30
// seconds.
func Every(block time.Duration) time.Duration { return min(30*time.Second, block/4) }

const (
	// workers is the number of tenants shipped concurrently. Uploads of small blocks are limited by
	// request latency, not bandwidth.
	workers = 4

	// ForgetAfter is how old an entry in the upload ledger must be before it is dropped, if this node no
	// longer has the entry's tenant.
	ForgetAfter = 90 * 24 * time.Hour

	// logFailureEvery is how often a lasting failure is logged.
	logFailureEvery = 15 * time.Minute
)

// Shipper ships the finished blocks of many tenants to one bucket.
type Shipper struct {
	cfg Config
	log *slog.Logger
	m   *metrics

	scanning layout.Semaphore                    // serializes scans
	progress atomic.Uint64                       // see Offer.Progress
	applied  atomic.Pointer[catalogue.Catalogue] // see UploadReport.AppliedMs
	noting   sync.Mutex                          // orders Expect and Report

	listing    layout.Semaphore // held while a scan compares the ledger with the local blocks
	installing sync.RWMutex     // held for reading by Holding, which must list the inputs or the output of a local merge

	statesMu sync.Mutex // guards states, and the fields of each state up to unconfirmed
	states   map[tsdb.Key]*sourceState
}

// sourceState is the state that the shipper keeps for one tenant between scans. Only scans change src.
type sourceState struct {
	src         layout.Source
	pending     []blockdir.Block // waiting blocks, oldest first
	windows     map[layout.Window]*attempt
	building    layout.Window // zero unless a window is being built
	unconfirmed bool          // whether the last scan could not confirm that the tenant exists

	// listed holds the modification times of the tenant's directories when they were last
	// listed. They are not listed again until they change, because there may be ten thousand, with two
	// hundred blocks each.
	listed changes
	clears uint64 // ledger reset count at the last scan; a change forces a new listing

	listedOnce bool
	unrecorded []ulid.ULID // IDs to add to the bucket's upload records

	confirmed   []ulid.ULID // IDs that were recorded before the tenant's existence was last checked
	confirmedAt time.Time
}

// New returns a Shipper for the given configuration.
func New(cfg Config) *Shipper {
	if cfg.Every <= 0 {
		cfg.Every = 30 * time.Second
	}
	cfg.BlockDuration = cmp.Or(cfg.BlockDuration, 2*time.Hour)
	if cfg.Drain <= 0 {
		cfg.Drain = 10 * time.Second
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Ledger != nil && cfg.Ledger.dropped > 0 {
		cfg.Log.Warn("ledger had corrupt lines, shipping their blocks again", "lines", cfg.Ledger.dropped)
	}
	s := &Shipper{cfg: cfg, log: cfg.Log, scanning: layout.NewSemaphore(), listing: layout.NewSemaphore()}
	s.m = newMetrics(cfg.Reg, cfg.Ledger, s.pendingBlocks)
	if m := s.cfg.Monitor; m != nil {
		m.bind(cfg.Ledger)
		cfg.Ledger.held.Store(cfg.Catalogue != nil)
	}
	return s
}

// Config returns the Shipper's configuration, with its defaults. Only tests change it, and only between scans.
func (s *Shipper) Config() *Config { return &s.cfg }

// Run scans for new blocks and builds this node's due windows until ctx is canceled. Running builds
// may then continue for the Config.Drain period.
func (s *Shipper) Run(ctx context.Context) error {
	tick := time.NewTicker(s.cfg.Every)
	defer tick.Stop()
	var logged time.Time // when a failure was last logged; zero if the last scan succeeded
	for scans := 1; ; scans++ {
		switch n, err := s.scanAll(ctx, false); {
		case ctx.Err() != nil, claim.IsRefusal(err): // the status reports a refusal
		case err != nil && time.Since(logged) >= logFailureEvery:
			logged = time.Now()
			s.log.Error("some blocks were not shipped; the next scan tries again", "uploaded", n, "waiting", s.Pending(), "err", err)
		case err == nil && !logged.IsZero():
			logged = time.Time{}
			s.log.Info("blocks are shipped again", "uploaded", n)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		case <-s.earlyScan(scans):
		}
	}
}

// earlyScan returns a timer for another scan within the first interval if no tenant is known yet, or nil. A starting
// node has no sources until it reaches the leader, and local merges may wait for their scan.
func (s *Shipper) earlyScan(scans int) <-chan time.Time {
	const maxScans = 10
	s.statesMu.Lock()
	defer s.statesMu.Unlock()
	if scans >= maxScans || len(s.states) > 0 {
		return nil
	}
	return time.After(s.cfg.Every / maxScans)
}

// Sync ships all of this node's waiting blocks now, without waiting for their windows to be due or for
// another builder, and returns the number of uploads. A failed window does not stop the rest. The
// error wraps all failures, and its message shows the first few.
func (s *Shipper) Sync(ctx context.Context) (uploaded int, err error) {
	for { // a build may ship only some blocks of its window
		before := s.progress.Load()
		n, err := s.scanAll(ctx, true)
		uploaded += n
		if err != nil || s.Pending() == 0 || s.progress.Load() == before {
			return uploaded, err
		}
	}
}

// round holds the results that all tenants of one scan share. Each is computed on first use.
type round struct {
	forced     bool
	probe      func() error // makes a test write to the bucket
	candidates func(tsdb.Key) []candidate
}

func (s *Shipper) newRound(ctx context.Context, forced bool) *round {
	probe := once(func() error {
		if m := s.cfg.Monitor; m != nil {
			return m.Probe(ctx)
		}
		return nil
	})
	offers := once(func() map[tsdb.Key][]candidate {
		if s.cfg.Members == nil || forced {
			return nil
		}
		return candidatesByTenant(s.cfg.Members.Offers(ctx), s.bucketID())
	})
	return &round{forced, probe, func(key tsdb.Key) []candidate { return offers()[key] }}
}

// once is like sync.OnceValue, but concurrent callers wait on a channel, so that the virtual clock of
// testing/synctest advances while f waits for the network.
func once[T any](f func() T) func() T {
	lock, value := layout.NewSemaphore(), sync.OnceValue(f)
	return func() T {
		lock <- struct{}{}
		defer lock.Release()
		return value()
	}
}

// eachTenant calls f with the indexes from 0 to n-1, several at a time.
func eachTenant(n int, f func(i int)) {
	var g errgroup.Group
	g.SetLimit(workers)
	for i := range n {
		g.Go(func() error { f(i); return nil })
	}
	_ = g.Wait()
}

// listAll applies new losses, updates the waiting blocks of all tenants, and forgets the blocks that are gone.
func (s *Shipper) listAll(ctx context.Context, forced bool) ([]layout.Source, []result, scanErrors) {
	s.listing <- struct{}{}
	defer s.listing.Release()
	listed := s.newCatalogue() // before the sources, which are complete once there is a catalogue
	sources := s.cfg.Sources()
	s.keepStates(sources)
	var errs scanErrors
	errs.add(s.ApplyLosses(listed))
	results := make([]result, len(sources))
	eachTenant(len(sources), func(i int) { results[i] = s.list(ctx, s.states[sources[i].Key()], forced) })
	if listed != nil && len(errs) == 0 {
		s.applied.Store(listed)
	}
	errs.add(s.forgetGone(sources, results))
	return sources, results, errs
}

// scanAll lists the blocks of all tenants, and then builds windows: all of them if forced is true, and
// otherwise the due windows for which this node is the builder.
func (s *Shipper) scanAll(ctx context.Context, forced bool) (int, error) {
	if err := s.scanning.Acquire(ctx); err != nil {
		return 0, err
	}
	defer s.scanning.Release()
	began := time.Now()
	sources, results, errs := s.listAll(ctx, forced)
	errs.add(os.RemoveAll(s.scratchDir())) // a crash may have left a block
	var refusal error
	if s.cfg.Claim != nil {
		refusal = s.cfg.Claim()
	}
	s.cfg.Ledger.held.Store(refusal != nil || (s.cfg.Catalogue != nil && s.applied.Load() == nil))
	if refusal != nil && s.Pending() > 0 {
		return 0, refusal
	}

	work, done := withGrace(ctx, s.cfg.Drain)
	defer done()
	begin, halt := context.WithCancel(ctx) // if the bucket times out, this scan stops uploading
	defer halt()
	round := s.newRound(begin, forced)
	eachTenant(len(sources), func(i int) {
		if begin.Err() == nil {
			s.shipTenant(begin, work, s.states[sources[i].Key()], round, &results[i])
		}
		if results[i].timedOut {
			halt()
		}
	})

	var held error // first error from checking that a tenant still exists
	waiting := 0
	uploaded := 0
	for i, r := range results {
		uploaded += r.uploaded
		if len(r.errs) > 0 {
			s.m.syncFailures.WithLabelValues(sources[i].Tenant).Inc()
		}
		for _, err := range r.errs {
			errs.add(fmt.Errorf("tenant %s: %w", sources[i].Tenant, err))
		}
		if r.unconfirmed != nil {
			held = cmp.Or(held, r.unconfirmed)
			waiting++
		}
	}
	if held != nil {
		errs.add(fmt.Errorf("%d tenants have blocks that cannot be uploaded yet: %w", waiting, held))
	}
	errs.add(ctx.Err())
	if m := s.cfg.Monitor; m != nil && ctx.Err() == nil {
		var failed layout.BucketError
		errors.As(errs, &failed)
		m.note(&m.blockErr, m.Explain(failed.Err))
	}
	s.m.duration.Observe(time.Since(began).Seconds())
	if len(errs) > 0 {
		return uploaded, errs
	}
	s.m.lastSync.SetToCurrentTime()
	return uploaded, nil
}

// Pending returns the number of known waiting blocks.
func (s *Shipper) Pending() int {
	n, _ := s.pendingBlocks()
	return n
}

// OldestPending returns the end time of the oldest block awaiting upload, or the zero time if there
// is none.
func (s *Shipper) OldestPending() time.Time {
	if _, end := s.pendingBlocks(); end != 0 {
		return time.UnixMilli(end).UTC()
	}
	return time.Time{}
}

// pendingBlocks returns the number of blocks awaiting upload, and the end time of the oldest in
// milliseconds, or 0 if there is none.
func (s *Shipper) pendingBlocks() (n int, oldest int64) {
	s.statesMu.Lock()
	defer s.statesMu.Unlock()
	for _, state := range s.states {
		for _, b := range state.pending {
			n++
			if oldest == 0 || b.MaxTime < oldest {
				oldest = b.MaxTime
			}
		}
	}
	return n, oldest
}

// keepStates drops the scan state and metrics of tenants that this node no longer has.
func (s *Shipper) keepStates(sources []layout.Source) {
	states, tenants := make(map[tsdb.Key]*sourceState, len(sources)), map[string]bool{}
	for _, src := range sources {
		states[src.Key()] = cmp.Or(s.states[src.Key()], &sourceState{})
		tenants[src.Tenant] = true
	}
	for key := range s.states {
		if !tenants[key.Tenant] {
			s.m.forget(key.Tenant)
		}
	}
	s.statesMu.Lock()
	defer s.statesMu.Unlock()
	for _, src := range sources {
		states[src.Key()].src = src
	}
	s.states = states
}

// result is the outcome of scanning and uploading one tenant's blocks.
type result struct {
	uploaded    int
	present     map[ulid.ULID]bool // IDs of all local blocks; nil if the directories were not fully read
	errs        scanErrors
	unconfirmed error // error from checking that the tenant still exists
	timedOut    bool  // whether a bucket request timed out in this scan
}

// fail adds an error of this scan, unless it is nil.
func (r *result) fail(err error) {
	r.errs.add(err)
	r.timedOut = r.timedOut || errors.Is(err, bucket.ErrTimeout)
}

// forgetGone removes blocks that no longer exist from the ledger.
func (s *Shipper) forgetGone(sources []layout.Source, results []result) error {
	scanned := make(map[tsdb.Key]map[ulid.ULID]bool, len(sources))
	for i, src := range sources {
		scanned[src.Key()] = results[i].present
	}
	s.cfg.Ledger.resetFutureTimes(s.cfg.Now())
	old := s.cfg.Now().Add(-ForgetAfter)
	return s.cfg.Ledger.Forget(func(e Entry) bool {
		if e.Upload != nil {
			return s.mayForget(e)
		}
		present, isSource := scanned[tsdb.Key{Tenant: e.Tenant, Incarnation: e.Incarnation}]
		if !isSource {
			return e.Verified.Before(old)
		}
		return present != nil && !present[e.Block]
	})
}

// withGrace returns a context that ends d after ctx does, or when done is called.
func withGrace(ctx context.Context, d time.Duration) (work context.Context, done func()) {
	work, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(d, cancel) })
	return work, func() { stop(); cancel() }
}
