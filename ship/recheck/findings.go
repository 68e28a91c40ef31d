package recheck

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/ship/reader"
)

// handover is the time in which confirmed damage reaches all members as a loss in the catalogue.
const handover = 20 * time.Minute

// maxOverdue limits how long a node that cannot reach the bucket makes all members keep their copies of a suspect.
const maxOverdue = 6 * time.Hour

// Report is damage that a member or the catalogue has reported.
type Report struct {
	Damage string
	// Files changes when the block's files change.
	Files int64
}

// Verdict is the result of this node's own reads of a block.
type Verdict int

// The verdicts.
const (
	Pending Verdict = iota
	Intact
	Damaged
	Unverifiable // the node lacks the disk space or memory
)

// Judge returns the verdict on a report. If there is none yet, it starts to verify the whole block.
func (c *Checker) Judge(b *catalogue.Block, report Report) Verdict {
	if c == nil {
		return Unverifiable
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.suspectOf(*b)
	former := s.report
	s.report = report
	if r := s.reads[whole]; r != nil && former != (Report{}) && former.Files != report.Files {
		s.reads[whole] = &failedRead{part: reader.Whole(b), err: r.err, confirmedAt: r.confirmedAt}
	}
	if s.damage() != nil {
		return Damaged
	}
	if s.verdict == Pending || former != report {
		s.verifyAfter(0)
	}
	return s.verdict
}

// confirmed returns the error of a confirmed read that matches keep, or nil.
func (s *suspect) confirmed(keep func(key string, err error) bool) error {
	for _, key := range slices.Sorted(maps.Keys(s.reads)) {
		if r := s.reads[key]; r.isConfirmed() && keep(key, r.err) {
			return r.err
		}
	}
	return nil
}

// damage returns the confirmed damage, or nil. It omits a file that a query has missed, which a listing sees itself.
func (s *suspect) damage() error {
	return s.confirmed(func(key string, err error) bool {
		return errors.Is(err, reader.ErrDamaged) && (key == whole || !errors.Is(err, reader.ErrMissing))
	})
}

// each visits the suspects in the order of their IDs.
func (c *Checker) each(visit func(*suspect)) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range slices.SortedFunc(maps.Keys(c.suspects), ulid.ULID.Compare) {
		visit(c.suspects[id])
	}
}

// Damaged returns the errors of the blocks with confirmed damage.
func (c *Checker) Damaged() map[ulid.ULID]error {
	out := map[ulid.ULID]error{}
	c.each(func(s *suspect) {
		if err := s.damage(); err != nil {
			out[s.block.ID] = err
		}
	})
	return out
}

// Unreadable returns an error for each live block with a confirmed failure of a recent query.
func (c *Checker) Unreadable() (out []error) {
	c.each(func(s *suspect) {
		err := s.confirmed(func(key string, _ error) bool { return key != whole })
		if b := c.listed(s); err != nil && b != nil && b.IsLive() {
			out = append(out, err)
		}
	})
	return out
}

// Doubted returns the blocks that may soon be recorded as losses, so that their local copies must stay.
func (c *Checker) Doubted() (out []*catalogue.Block) {
	c.each(func(s *suspect) {
		for _, r := range s.reads {
			mayBeDamage := r.err == nil || errors.Is(r.err, reader.ErrDamaged)
			if mayBeDamage && time.Since(r.dueAt) < maxOverdue && (!r.isConfirmed() || time.Since(r.confirmedAt) < handover) {
				out = append(out, s.block)
				return
			}
		}
	})
	return out
}

// Verdicts returns a number that changes when a listing may record or end a loss.
func (c *Checker) Verdicts() int64 {
	if c == nil {
		return 0
	}
	return c.verdicts.Load()
}

// Repairs returns the number of confirmed failures that have ended.
func (c *Checker) Repairs() int64 {
	if c == nil {
		return 0
	}
	return c.repairs.Load()
}
