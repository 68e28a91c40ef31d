package ship

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/muster-metrics/muster/ship/merge"
)

// maxTieWindows is the time, in block durations, for which a window that may have conflicting values waits for absent
// members or for disk space.
const maxTieWindows = 12

// noBucket is the Holding.Bucket of a node without a bucket.
const noBucket = "none"

// NewVoter returns a Shipper for a node without a bucket. It supports only Holding and OpenBlock, through which the
// node's blocks vote in the uploads of other members.
func NewVoter(cfg Config) *Shipper {
	cfg.Ledger = &Ledger{}
	return &Shipper{cfg: cfg}
}

var errNoVote = errors.New("too few replicas to check for conflicting values")

// awaitedVoters returns the absent members that the window still waits for, because an upload cannot be
// undone.
func (s *Shipper) awaitedVoters(j job) []string {
	if !s.mayWait(j) {
		return nil
	}
	return slices.Sorted(maps.Keys(j.absent))
}

// checkVoters returns errNoVote if the awaited members could outvote the inputs, alone or by joining a
// minority.
func (s *Shipper) checkVoters(ctx context.Context, dir string, j job, inputs []input) error {
	absent := s.awaitedVoters(j)
	if len(absent) > 0 && s.cfg.Members.CanOutvote(j.Window, absent) {
		return errNoVote
	}
	nodes := map[string]bool{}
	for _, in := range inputs {
		nodes[in.node] = true
	}
	// One vote can only undo a majority that needs three other nodes. A merge with voteOnly inputs counts absent votes itself.
	if len(absent) == 0 || len(absent) == 1 && len(nodes) < 3 || slices.ContainsFunc(inputs, input.isVoteOnly) {
		return nil
	}
	_, err := s.merge(ctx, dir, j, inputs, pass{dryRun: true})
	if errors.Is(err, merge.ErrTie) || errors.Is(err, merge.ErrOutvoted) { // the check ends at the first conflict
		return fmt.Errorf("%w: %w", errNoVote, err)
	}
	return err
}

// mayWait reports whether conflicting values may still delay the window's upload. The wait starts at the window's end,
// or when the node got its bucket, because the other members then restart too.
func (s *Shipper) mayWait(j job) bool {
	waited := s.cfg.Now().Sub(time.UnixMilli(j.MaxTime))
	if m := s.cfg.Monitor; m != nil {
		waited = min(waited, time.Since(m.usedSince()).Abs())
	}
	return !j.forced && waited < maxTieWindows*s.cfg.BlockDuration
}

// mergeVoted is like mergeReadable, but first counts the votes of the members that do not use this bucket. If they
// reveal a conflict, it returns merge.ErrTie, so that each node uploads its own blocks without the outvoted values.
func (s *Shipper) mergeVoted(ctx context.Context, dir string, j job, inputs []input, p pass) (b built, unread, err error) {
	if slices.ContainsFunc(inputs, input.isVoteOnly) {
		_, unread, err = s.mergeReadable(ctx, dir, j, inputs, pass{dryRun: true})
	}
	if err == nil && unread != nil { // the vote has skipped a local block, which the merge might read
		err = fmt.Errorf("%w: %w", merge.ErrTie, unread)
	}
	if errors.Is(err, merge.ErrOutvoted) {
		err = fmt.Errorf("%w: %w", merge.ErrTie, err)
	}
	if err != nil {
		return built{}, nil, err
	}
	isLeftOut := func(in input) bool { return in.voteOnly || j.absent[in.node] } // the vote could not read an absent member
	return s.mergeReadable(ctx, dir, j, slices.DeleteFunc(slices.Clone(inputs), isLeftOut), p)
}

func (in input) isVoteOnly() bool { return in.voteOnly }
