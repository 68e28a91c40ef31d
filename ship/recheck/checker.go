package recheck

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/ship/bucket"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/reader"
)

const (
	// Delay is the time from a failed read to its repetition. It outlasts an outage of a minute.
	Delay = 65 * time.Second
	// maxDelay is the longest time between two repetitions.
	maxDelay = 4 * time.Minute
	// roundInterval is the time between two looks for due reads. They send no request.
	roundInterval = 5 * time.Second
	// queryMemory is the time for which a confirmed failure is kept after the last query that had it.
	queryMemory = time.Hour
	// verdictMemory is the time for which a finished verification applies to the same report.
	verdictMemory = 30 * time.Minute
	// maxReads limits the failed reads of one block. Further queries find any other damage again.
	maxReads = 4
	// whole is the key of the read of a whole block.
	whole = ""
)

// Config holds the dependencies of a Checker. Only Timing is optional.
type Config struct {
	// Verify is reader.Cache.Verify.
	Verify func(context.Context, *reader.Part) error
	// CheckBucket returns an error unless the bucket works.
	CheckBucket func(context.Context) error
	Catalogue   func() *catalogue.Catalogue
	Timing      timing.Timing
	Log         *slog.Logger
}

// Checker repeats one node's failed reads. It is safe for concurrent use. A nil Checker ignores failures.
type Checker struct {
	cfg               Config
	verdicts, repairs atomic.Int64

	mu       sync.Mutex
	suspects map[ulid.ULID]*suspect
}

// suspect is a block with failed reads, or with a recent verdict.
type suspect struct {
	block *catalogue.Block
	reads map[string]*failedRead // by the query's error, or whole
	// report is the last argument of Judge, and verdict the result of a verification that has ended at judgedAt.
	report   Report
	verdict  Verdict
	judgedAt time.Time
}

type failedRead struct {
	part *reader.Part
	// err is the latest error. It is nil before the first read of a whole block.
	err                           error
	queriedAt, confirmedAt, dueAt time.Time
}

func (r *failedRead) isConfirmed() bool { return !r.confirmedAt.IsZero() }

// New returns a Checker, which repeats no read until Run is called.
func New(cfg Config) *Checker { return &Checker{cfg: cfg, suspects: map[ulid.ULID]*suspect{}} }

// suspectOf returns the entry of a block, which it adds if necessary. The caller holds mu.
func (c *Checker) suspectOf(b catalogue.Block) *suspect {
	if c.suspects[b.ID] == nil {
		c.suspects[b.ID] = &suspect{block: &b, reads: map[string]*failedRead{}}
	}
	return c.suspects[b.ID]
}

// NoteQuery schedules the repetition of a query's read, given its error from package reader.
func (c *Checker) NoteQuery(err error) {
	part := reader.PartOf(err)
	if c == nil || part == nil {
		return
	}
	key := "request" // the texts of a bucket's errors vary
	if errors.Is(err, reader.ErrDamaged) {
		key = err.Error()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.suspectOf(*part.Block())
	if s.reads[key] == nil && len(s.reads) < maxReads {
		s.reads[key] = &failedRead{part: part, err: err, dueAt: time.Now().Add(Delay)}
		if bucket.IsArchived(err) { // only a working bucket gives this response
			c.confirm(s.reads[key], err)
		}
	}
	for _, r := range s.reads {
		r.queriedAt = time.Now()
	}
}

// NoteDownload schedules the verification of a block whose download has failed or was invalid.
func (c *Checker) NoteDownload(b *catalogue.Block) {
	if c == nil || b.Resolution > 0 { // package reader reads only raw blocks
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.suspectOf(*b).verifyAfter(Delay)
}

func (s *suspect) verifyAfter(delay time.Duration) {
	s.verdict = Pending
	if s.reads[whole] == nil {
		s.reads[whole] = &failedRead{part: reader.Whole(s.block), dueAt: time.Now().Add(delay)}
	}
}

// Run repeats the due reads, one at a time, until ctx is canceled.
func (c *Checker) Run(ctx context.Context) error {
	timing.Every(ctx, c.cfg.Timing.Interval(roundInterval), func() {
		for _, r := range c.due() {
			if !c.repeat(ctx, r) {
				return
			}
		}
	})
	return nil
}

// due forgets the obsolete suspects, and returns the due reads, oldest first.
func (c *Checker) due() (due []*failedRead) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, s := range c.suspects {
		maps.DeleteFunc(s.reads, func(key string, r *failedRead) bool {
			return key != whole && r.isConfirmed() && min(time.Since(r.queriedAt), time.Since(r.confirmedAt)) > queryMemory
		})
		b := c.listed(s)
		if b == nil || (len(s.reads) == 0 && time.Since(s.judgedAt) > verdictMemory) {
			delete(c.suspects, id)
			continue
		}
		for _, r := range s.reads {
			if !time.Now().Before(r.dueAt) {
				due = append(due, r)
			}
		}
	}
	slices.SortFunc(due, func(a, b *failedRead) int { return a.dueAt.Compare(b.dueAt) })
	return due
}

// listed returns a suspect's entry in the catalogue, or nil if the block is gone or has other external labels.
func (c *Checker) listed(s *suspect) *catalogue.Block {
	b := c.cfg.Catalogue().Find(s.block.Tenant, s.block.ID)
	if b == nil || b.Stream != s.block.Stream {
		return nil
	}
	return b
}

// repeat repeats a read and records the result. It returns false instead if the bucket does not work.
func (c *Checker) repeat(ctx context.Context, r *failedRead) bool {
	if c.cfg.CheckBucket(ctx) != nil {
		return false
	}
	err := c.cfg.Verify(ctx, r.part)
	if ctx.Err() != nil || (reader.IsBucketFault(err) && c.cfg.CheckBucket(ctx) != nil) {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case errors.Is(err, reader.ErrUnfinished):
		r.dueAt = time.Now()
	case reader.IsBucketFault(err):
		c.confirm(r, err)
	case err != nil && r.isConfirmed() && r != c.suspectOf(*r.part.Block()).reads[whole]:
		r.dueAt = time.Now().Add(Delay) // a lack of resources disproves nothing, and a query's failure expires
	default:
		c.finish(r, err)
	}
	return true
}

// confirm records that a read has failed in a working bucket. The caller holds mu.
func (c *Checker) confirm(r *failedRead, err error) {
	b := r.part.Block()
	damaged := errors.Is(err, reader.ErrDamaged)
	wasDamaged := r.isConfirmed() && errors.Is(r.err, reader.ErrDamaged)
	if !r.isConfirmed() || (damaged && !wasDamaged) {
		r.confirmedAt = time.Now()
		c.verdicts.Add(1)
		c.cfg.Log.Error("unreadable or damaged block in the bucket", "tenant", b.Tenant, "block", b.ID.String(), "err", err)
	}
	if damaged || !wasDamaged {
		r.err = err
	}
	r.dueAt = time.Now().Add(min(Delay+time.Since(r.confirmedAt)/4, maxDelay))
}

// finish removes a read that has succeeded, or for which this node lacks the resources. The caller holds mu.
func (c *Checker) finish(r *failedRead, err error) {
	s := c.suspectOf(*r.part.Block())
	verdict := Intact
	if err != nil {
		verdict = Unverifiable
		c.cfg.Log.Warn("failed to verify a block in the bucket", "tenant", s.block.Tenant, "block", s.block.ID.String(), "err", err)
	} else if r.isConfirmed() {
		c.repairs.Add(1)
		c.cfg.Log.Info("block in the bucket is readable again", "tenant", s.block.Tenant, "block", s.block.ID.String())
	}
	if r == s.reads[whole] {
		s.verdict = verdict
		s.judgedAt = time.Now()
	}
	if r.isConfirmed() || s.report != (Report{}) {
		c.verdicts.Add(1)
	}
	maps.DeleteFunc(s.reads, func(_ string, other *failedRead) bool { return other == r })
}
