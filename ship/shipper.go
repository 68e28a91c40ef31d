package ship

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/thanos-io/objstore"
	"golang.org/x/sync/errgroup"

	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/exported"
)

// Config of a Shipper.
type Config struct {
	Bucket objstore.Bucket
	Ledger *Ledger
	// Sources lists the directories to ship from. It is called for each scan. Required.
	Sources func() []Source
	// Confirm checks that a source's tenant still exists, once in a scan before its first
	// upload. After an error its blocks wait for the next scan. Nil: all sources exist.
	Confirm func(context.Context, Source) error
	// Check reads a block before it is uploaded, and one whose meta.json cannot be read. After
	// an error the block is not uploaded. Nil: all blocks are whole.
	Check func(context.Context, Source, ulid.ULID) error
	// Uploads records in the bucket which blocks this cluster made; nil: the blocks of
	// deleted tenants cannot be told from those of other clusters.
	Uploads *Uploads
	// Every is the time between two scans; see the function Every. Default 30s.
	Every time.Duration
	// Drain is how long running uploads may continue after Run's context has ended. Default
	// 10s.
	Drain time.Duration
	Log   *slog.Logger
	Reg   prometheus.Registerer
	// Now is the clock for upload times. Default time.Now.
	Now func() time.Time
}

// Every is how often to look for blocks of the given duration: a quarter of it, at most 30
// seconds.
func Every(block time.Duration) time.Duration { return min(30*time.Second, block/4) }

const (
	// workers is how many tenants are shipped at a time. Small blocks wait for the bucket's
	// answers, not for bandwidth.
	workers = 4

	// forgetAfter is when the ledger forgets the blocks of a tenant that is no longer a
	// source.
	forgetAfter = 90 * 24 * time.Hour
)

// Shipper uploads the finished blocks of many tenants to one bucket.
type Shipper struct {
	cfg Config
	log *slog.Logger
	m   *metrics

	mu sync.Mutex // one Sync at a time

	statesMu sync.Mutex // guards states, and what is pending in them
	states   map[sourceKey]*sourceState
}

// sourceState is what the shipper remembers of a source between two scans.
type sourceState struct {
	pending  []blockdir.Block // finished blocks that are not safe yet
	recorded bool             // all of its blocks are in Config.Uploads
	// shipped are the last changes of its directories, if all blocks in them were safe after them. They
	// are not read again until they change: there may be ten thousand, with two hundred blocks each.
	shipped changes
}

type sourceKey struct {
	tenant      string
	incarnation uint64
}

func (s Source) key() sourceKey { return sourceKey{s.Tenant, s.Incarnation} }

// New sets up a Shipper.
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
		cfg.Log.Warn("ledger had damaged lines; their blocks are verified again", "lines", cfg.Ledger.dropped)
	}
	s := &Shipper{cfg: cfg, log: cfg.Log}
	s.m = newMetrics(cfg.Reg, cfg.Ledger, s.pendingBlocks)
	return s
}

// Run scans and ships until ctx ends. Then no further upload begins, and running ones have
// Config.Drain to finish. The next start continues with the others.
func (s *Shipper) Run(ctx context.Context) error {
	tick := time.NewTicker(s.cfg.Every)
	defer tick.Stop()
	for {
		if n, err := s.Sync(ctx); err != nil && ctx.Err() == nil {
			s.log.Error("some blocks were not shipped; the next scan tries again", "uploaded", n, "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// Sync ships all blocks that are not safe yet, and returns the number of uploads. Its error
// joins all failures; a failing block stops no other.
func (s *Shipper) Sync(ctx context.Context) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	began := time.Now()
	sources := s.cfg.Sources()
	s.keepStates(sources)
	results := make([]result, len(sources))
	var held error // the first error of Confirm
	waiting := 0

	work, done := withGrace(ctx, s.cfg.Drain)
	defer done()
	// If the bucket does not answer, this scan uploads nothing more, and only counts blocks.
	begin, halt := context.WithCancelCause(ctx)
	defer halt(nil)
	var scans errgroup.Group
	scans.SetLimit(workers)
	for i := range sources {
		scans.Go(func() error {
			if results[i] = s.ship(begin, work, sources[i]); errors.Is(results[i].err, errNoAnswer) {
				halt(errNoAnswer)
			}
			return nil
		})
	}
	_ = scans.Wait()

	uploaded := 0
	var errs []error
	for _, r := range results {
		uploaded += r.uploaded
		errs = append(errs, r.err)
		if r.unconfirmed != nil {
			held = cmp.Or(held, r.unconfirmed)
			waiting++
		}
	}
	if held != nil {
		errs = append(errs, fmt.Errorf("%d tenants' blocks wait: %w", waiting, held))
	}
	errs = append(errs, s.forgetGone(sources, results), ctx.Err())
	s.m.duration.Observe(time.Since(began).Seconds())
	err := errors.Join(errs...)
	if err == nil {
		s.m.lastSync.SetToCurrentTime()
	}
	return uploaded, err
}

// Pending is the number of known finished blocks that are not safe in the bucket.
func (s *Shipper) Pending() int {
	n, _ := s.pendingBlocks()
	return n
}

// OldestPending is the end of the oldest of them, zero if there is none.
func (s *Shipper) OldestPending() time.Time {
	if _, end := s.pendingBlocks(); end != 0 {
		return time.UnixMilli(end).UTC()
	}
	return time.Time{}
}

// pendingBlocks gives the number of blocks and the end of the oldest, in milliseconds; 0: none.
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

// keepStates forgets the sources and tenants that no longer exist.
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

// result of a scan of one source.
type result struct {
	uploaded    int
	present     map[ulid.ULID]bool // nil: not all directories could be read
	err         error
	unconfirmed error // the error of Config.Confirm
}

// ship ships one source. Uploads begin until ctx ends, and finish under work. Pending
// blocks are counted in any case.
func (s *Shipper) ship(ctx, work context.Context, src Source) (r result) {
	if ctx.Err() != nil && !errors.Is(context.Cause(ctx), errNoAnswer) {
		return r
	}
	s.m.syncs.WithLabelValues(src.Tenant).Inc()
	began := time.Now()
	state := s.states[src.key()]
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
	var errs []error
	if err != nil {
		s.m.corrupted.WithLabelValues(src.Tenant).Inc()
		errs = append(errs, err)
		for _, id := range found.unread {
			errs = append(errs, s.check(work, src, id))
		}
	}
	// This happens before Confirm: see Uploads.
	if err := s.recordUploads(ctx, src, state, found); err != nil {
		errs = append(errs, err)
	}
	if len(errs)+len(found.blocks) == 0 && began.Sub(changed.newest()) >= mtimeMargin {
		state.shipped = changed
	}
	confirmed := false
	var shipped []ulid.ULID
	for _, b := range found.blocks {
		if b.Compaction.Level > 1 {
			// The Compactor makes the higher levels from uploaded blocks. Such a block is not
			// uploaded, and never safe.
			s.m.skipped.WithLabelValues("compacted").Inc()
			continue
		}
		if !confirmed && r.unconfirmed == nil {
			r.unconfirmed = s.confirm(ctx, src)
			confirmed = r.unconfirmed == nil
		}
		if ctx.Err() != nil || !confirmed {
			continue
		}
		uploaded, err := s.shipBlock(work, src, b)
		if uploaded {
			r.uploaded++
		}
		if err != nil {
			s.m.failures.WithLabelValues(src.Tenant).Inc()
			errs = append(errs, fmt.Errorf("ship block %s: %w", b.ULID, err))
			if errors.Is(err, errNoAnswer) {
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
	if err := errors.Join(errs...); err != nil {
		s.m.syncFailures.WithLabelValues(src.Tenant).Inc()
		r.err = fmt.Errorf("tenant %s: %w", src.Tenant, err)
	}
	return r
}

func (s *Shipper) confirm(ctx context.Context, src Source) error {
	if s.cfg.Confirm == nil {
		return nil
	}
	if err := s.cfg.Confirm(ctx, src); err != nil {
		return fmt.Errorf("%s.%d: %w", src.Tenant, src.Incarnation, err)
	}
	return nil
}

// shipBlock uploads a block unless the bucket has it, verifies it and makes it safe.
func (s *Shipper) shipBlock(ctx context.Context, src Source, b blockdir.Block) (uploaded bool, err error) {
	now := s.cfg.Now()
	if b.Stats.NumSamples == 0 {
		s.m.skipped.WithLabelValues("empty").Inc()
		return false, s.record(src, b, time.Time{})
	}
	want, err := metaOf(b, src.Labels, now)
	if err != nil {
		return false, err
	}
	// After an error the block waits for the next scan: the bucket may have it.
	exists, err := s.cfg.Bucket.Exists(ctx, path.Join(b.ULID.String(), metaName))
	if err != nil {
		return false, fmt.Errorf("look for %s: %w", metaName, err)
	}
	defer os.RemoveAll(copyDir(b))
	if !exists {
		if err := s.check(ctx, src, b.ULID); err != nil {
			return false, err
		}
		out, err := toUpload(ctx, b, exported.NamesOf(src.Labels))
		if err != nil {
			return false, err
		}
		if want, err = metaOf(out, src.Labels, now); err != nil {
			return false, err
		}
		n, err := upload(ctx, s.cfg.Bucket, out.Dir, want)
		if err != nil {
			return false, err
		}
		uploaded = true
		s.m.uploads.WithLabelValues(src.Tenant).Inc()
		s.m.bytes.Add(float64(n))
	}
	// After a crash before the end of record the next scan comes here again without uploading.
	got, err := verify(ctx, s.cfg.Bucket, want)
	if !uploaded && errors.Is(err, errDiffers) {
		got, err = verifyRenamed(ctx, s.cfg.Bucket, b, want)
	}
	if err != nil {
		return uploaded, err
	}
	if err := s.record(src, b, got.Thanos.UploadTime); err != nil {
		return uploaded, err
	}
	if !uploaded {
		s.m.found.Inc()
	}
	s.log.Info("block is in the bucket", "tenant", src.Tenant, "block", b.ULID.String(), "uploaded", uploaded,
		"samples", b.Stats.NumSamples, "mint", b.MinTime, "maxt", b.MaxTime)
	return uploaded, nil
}

func (s *Shipper) record(src Source, b blockdir.Block, uploaded time.Time) error {
	return s.cfg.Ledger.Record(Entry{
		Tenant: src.Tenant, Incarnation: src.Incarnation, Block: b.ULID,
		Uploaded: uploaded, Verified: s.cfg.Now().UTC(),
	})
}

// forgetGone removes blocks that no longer exist from the ledger.
func (s *Shipper) forgetGone(sources []Source, results []result) error {
	scanned := make(map[sourceKey]map[ulid.ULID]bool, len(sources))
	for i, src := range sources {
		scanned[src.key()] = results[i].present
	}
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
