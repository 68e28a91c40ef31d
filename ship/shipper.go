package ship

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/thanos-io/objstore"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// Config configures a Shipper.
type Config struct {
	// Bucket receives the blocks. If it is a MonitoredBucket, its ID is verified and a test write
	// is made before uploads.
	Bucket objstore.Bucket
	Ledger *Ledger
	// Sources lists the directories to ship from. It is called for each scan. Required.
	Sources func() []Source
	// Confirm checks that a tenant still exists before its new blocks are uploaded. After an error,
	// the blocks wait for the next scan. If Confirm is nil, no check is made.
	Confirm func(context.Context, Source) error
	// Check verifies a block before it is uploaded, and when its meta.json cannot be read. After an
	// error, the block is not uploaded. If Check is nil, blocks are assumed to be intact.
	Check func(context.Context, Source, ulid.ULID) error
	// Uploads records in the bucket which blocks this cluster created. If it is nil, the blocks of
	// deleted tenants cannot be distinguished from other clusters' blocks.
	Uploads *Uploads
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

	// forgetAfter is how old an entry in the upload ledger must be before it is dropped, if this node no
	// longer has the entry's tenant.
	forgetAfter = 90 * 24 * time.Hour

	// confirmationTTL is how long failed uploads are retried without checking again that the tenant
	// exists, which costs a Raft log entry. If the tenant is deleted meanwhile, its blocks are
	// still found through the upload records in the bucket.
	confirmationTTL = 15 * time.Minute

	// logFailureEvery is how often a lasting failure is logged.
	logFailureEvery = 15 * time.Minute
)

// Shipper uploads the finished blocks of many tenants to one bucket.
type Shipper struct {
	cfg Config
	log *slog.Logger
	m   *metrics

	mu sync.Mutex // serializes calls to Sync

	statesMu sync.Mutex // guards the per-tenant states and their lists of pending blocks
	states   map[sourceKey]*sourceState
}

// sourceState is the state that the shipper keeps for one tenant between scans.
type sourceState struct {
	pending  []blockdir.Block // finished blocks that are not yet uploaded and verified
	recorded bool             // whether all of the tenant's local blocks are listed in the bucket's upload records
	// The shipped field holds the modification times of the tenant's directories at the last scan
	// that found no block to upload. The directories are not scanned again until they change,
	// because there may be ten thousand, with two hundred blocks each.
	shipped changes
	clears  uint64 // ledger reset count at the last scan; a change forces a full rescan

	confirmed   []ulid.ULID // blocks that were pending when the tenant's existence was last checked
	confirmedAt time.Time
}

type sourceKey struct {
	tenant      string
	incarnation uint64
}

func (s Source) key() sourceKey { return sourceKey{s.Tenant, s.Incarnation} }

// New returns a Shipper for the given configuration.
func New(cfg Config) *Shipper {
	if cfg.Every <= 0 {
		cfg.Every = 30 * time.Second
	}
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
		cfg.Log.Warn("ledger had corrupt lines, verifying their blocks again", "lines", cfg.Ledger.dropped)
	}
	s := &Shipper{cfg: cfg, log: cfg.Log}
	s.m = newMetrics(cfg.Reg, cfg.Ledger, s.pendingBlocks)
	if m := s.monitor(); m != nil {
		m.bind(cfg.Ledger)
	}
	return s
}

// monitor returns the bucket if it is monitored, or nil.
func (s *Shipper) monitor() *MonitoredBucket {
	m, _ := s.cfg.Bucket.(*MonitoredBucket)
	return m
}

// Run scans for new blocks and uploads them until ctx is canceled. Running uploads may then
// continue for the Config.Drain period, and the remaining blocks are uploaded after the next start.
func (s *Shipper) Run(ctx context.Context) error {
	tick := time.NewTicker(s.cfg.Every)
	defer tick.Stop()
	var logged time.Time // when a failure was last logged; zero if the last scan succeeded
	for {
		switch n, err := s.Sync(ctx); {
		case ctx.Err() != nil:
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
		}
	}
}

// Sync ships all blocks that are not yet safe in the bucket, and returns the number of uploads. A
// failed block does not stop the rest. The error wraps all failures, and its message shows the
// first few.
func (s *Shipper) Sync(ctx context.Context) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	began := time.Now()
	sources := s.cfg.Sources()
	s.keepStates(sources)
	results := make([]result, len(sources))
	var held error // first error from checking that a tenant still exists
	waiting := 0

	work, done := withGrace(ctx, s.cfg.Drain)
	defer done()
	// If the bucket times out, this scan stops uploading and only counts pending blocks.
	begin, halt := context.WithCancelCause(ctx)
	defer halt(nil)
	probe := sync.OnceValue(func() error {
		if m := s.monitor(); m != nil {
			return m.Probe(begin)
		}
		return nil
	})
	var scans errgroup.Group
	scans.SetLimit(workers)
	for i := range sources {
		scans.Go(func() error {
			if results[i] = s.ship(begin, work, sources[i], probe); errors.Is(results[i].errs, errTimeout) {
				halt(errTimeout)
			}
			return nil
		})
	}
	_ = scans.Wait()

	uploaded := 0
	var errs scanErrors
	for i, r := range results {
		uploaded += r.uploaded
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
	errs.add(s.forgetGone(sources, results))
	errs.add(ctx.Err())
	if m := s.monitor(); m != nil && ctx.Err() == nil {
		var failed bucketError
		errors.As(errs, &failed)
		m.note(&m.blockErr, m.proxy.explain(failed.error))
	}
	s.m.duration.Observe(time.Since(began).Seconds())
	if len(errs) > 0 {
		return uploaded, errs
	}
	s.m.lastSync.SetToCurrentTime()
	return uploaded, nil
}

// Pending returns the number of known finished blocks that are not yet uploaded and verified.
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
			if n++; oldest == 0 || b.MaxTime < oldest {
				oldest = b.MaxTime
			}
		}
	}
	return n, oldest
}

// keepStates drops the scan state and metrics of tenants that this node no longer has.
func (s *Shipper) keepStates(sources []Source) {
	states, tenants := make(map[sourceKey]*sourceState, len(sources)), map[string]bool{}
	for _, src := range sources {
		states[src.key()] = cmp.Or(s.states[src.key()], &sourceState{})
		tenants[src.Tenant] = true
	}
	for key := range s.states {
		if !tenants[key.tenant] {
			s.m.forget(key.tenant)
		}
	}
	s.statesMu.Lock()
	defer s.statesMu.Unlock()
	s.states = states
}

// result is the outcome of scanning and uploading one tenant's blocks.
type result struct {
	uploaded    int
	present     map[ulid.ULID]bool // IDs of all local blocks; nil if the directories were not fully read
	errs        scanErrors
	unconfirmed error // error from checking that the tenant still exists
}

// ship scans one tenant's directories and uploads its blocks. No upload starts after ctx is canceled,
// but running uploads continue until the second context (work) ends. Pending blocks are counted even
// if the bucket is down. The probe callback returns the result of this scan's test write to the
// bucket.
func (s *Shipper) ship(ctx, work context.Context, src Source, probe func() error) (r result) {
	if ctx.Err() != nil && !errors.Is(context.Cause(ctx), errTimeout) {
		return r
	}
	s.m.syncs.WithLabelValues(src.Tenant).Inc()
	began := time.Now()
	state := s.states[src.key()]
	if clears := s.cfg.Ledger.clears.Load(); clears != state.clears {
		state.clears, state.recorded, state.shipped = clears, false, changes{}
	}
	changed := lastChanges(src)
	if state.shipped == changed {
		return r
	}
	found, err := scan(src, func(id ulid.ULID) bool {
		return s.cfg.Ledger.Safe(src.Tenant, src.Incarnation, id)
	})
	r.present = found.present
	pending := slices.DeleteFunc(slices.Clone(found.blocks), func(b blockdir.Block) bool { return b.Compaction.Level > 1 })
	s.statesMu.Lock()
	state.pending = pending
	s.statesMu.Unlock()
	if ctx.Err() != nil {
		return r
	}
	defer func() {
		if len(r.errs) > 0 {
			s.m.syncFailures.WithLabelValues(src.Tenant).Inc()
		}
	}()
	if err != nil {
		s.m.corrupted.WithLabelValues(src.Tenant).Inc()
		r.errs.add(err)
		for _, id := range found.unread {
			r.errs.add(s.check(work, src, id))
		}
	}
	if len(pending) > 0 {
		if err := probe(); err != nil {
			s.m.failures.WithLabelValues(src.Tenant).Add(float64(len(pending)))
			r.errs.add(err)
			return r
		}
	}
	// Record uploads before checking that the tenant exists, so that deleting it finds them all.
	r.errs.add(s.recordUploads(ctx, src, state, found))
	if len(r.errs)+len(found.blocks) == 0 && began.Sub(changed.newest()) >= mtimeMargin {
		state.shipped = changed
	}
	// The Compactor creates higher-level blocks from blocks that are already uploaded. Such a block
	// is never uploaded or marked safe.
	if compacted := len(found.blocks) - len(pending); compacted > 0 {
		s.m.skipped.WithLabelValues("compacted").Add(float64(compacted))
	}
	if r.unconfirmed = s.confirm(ctx, src, state); r.unconfirmed == nil {
		s.shipPending(ctx, work, src, state, &r)
	}
	return r
}

// shipPending uploads the pending blocks of one tenant, and adds the outcome to r.
func (s *Shipper) shipPending(ctx, work context.Context, src Source, state *sourceState, r *result) {
	var shipped []ulid.ULID
	for _, b := range slices.Clone(state.pending) {
		if ctx.Err() != nil {
			break
		}
		uploaded, err := s.shipBlock(work, src, b)
		if uploaded {
			r.uploaded++
		}
		if err != nil {
			s.m.failures.WithLabelValues(src.Tenant).Inc()
			r.errs.add(fmt.Errorf("ship block %s: %w", b.ULID, err))
			if errors.Is(err, errTimeout) {
				break
			}
			continue
		}
		shipped = append(shipped, b.ULID)
		s.statesMu.Lock()
		state.pending = slices.DeleteFunc(state.pending, func(o blockdir.Block) bool { return o.ULID == b.ULID })
		s.statesMu.Unlock()
	}
	s.recordEnd(work, src, shipped, state)
}

// confirm checks that the tenant still exists, unless it was checked recently and no block has
// become pending since.
func (s *Shipper) confirm(ctx context.Context, src Source, state *sourceState) error {
	if time.Since(state.confirmedAt) >= confirmationTTL {
		state.confirmed = nil
	}
	isNew := func(b blockdir.Block) bool { return !slices.Contains(state.confirmed, b.ULID) }
	if s.cfg.Confirm == nil || !slices.ContainsFunc(state.pending, isNew) {
		return nil
	}
	if err := s.cfg.Confirm(ctx, src); err != nil {
		return fmt.Errorf("%s.%d: %w", src.Tenant, src.Incarnation, err)
	}
	state.confirmed, state.confirmedAt = nil, time.Now()
	for _, b := range state.pending {
		state.confirmed = append(state.confirmed, b.ULID)
	}
	return nil
}

// forgetGone removes blocks that no longer exist from the ledger.
func (s *Shipper) forgetGone(sources []Source, results []result) error {
	scanned := make(map[sourceKey]map[ulid.ULID]bool, len(sources))
	for i, src := range sources {
		scanned[src.key()] = results[i].present
	}
	s.cfg.Ledger.resetFutureTimes(s.cfg.Now())
	old := s.cfg.Now().Add(-forgetAfter)
	return s.cfg.Ledger.Forget(func(e Entry) bool {
		present, isSource := scanned[sourceKey{e.Tenant, e.Incarnation}]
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
