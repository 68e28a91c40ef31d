package ship

import (
	"context"
	"errors"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
)

// InheritUploads does the work of tsdb.Bucket.InheritUploads. No scan lists blocks meanwhile, because it would forget the
// output's entry, or apply a loss only to the inputs.
func (s *Shipper) InheritUploads(ctx context.Context, key tsdb.Key, inputs []ulid.ULID, output ulid.ULID, install func() error) error {
	if err := s.listing.Acquire(ctx); err != nil {
		return err
	}
	defer s.listing.Release()
	var appliedMs int64
	if c := s.applied.Load(); c != nil {
		appliedMs = c.ListedMs
	}
	if err := s.cfg.Ledger.inherit(key, inputs, output, appliedMs); err != nil {
		return err
	}
	s.installing.Lock()
	defer s.installing.Unlock()
	return install()
}

// inherit records the output of a local merge as shipped. It expires no earlier than any input, and each loss that
// would return an input to waiting also returns the output. Losses up to appliedMs have been applied to all inputs.
func (l *Ledger) inherit(key tsdb.Key, inputs []ulid.ULID, output ulid.ULID, appliedMs int64) error {
	l.writing.Lock() // the ledger must not be cleared between the check and the record
	defer l.writing.Unlock()
	out := Entry{Tenant: key.Tenant, Incarnation: key.Incarnation, Block: output, Merged: true}
	for i, id := range inputs {
		e, recorded := l.Entry(key.Tenant, key.Incarnation, id)
		if !recorded || e.Lost || l.Doubted() {
			return tsdb.ErrMergeDeferred
		}
		if i == 0 || e.Uploaded.Before(out.Uploaded) {
			out.Uploaded = e.Uploaded
		}
		if e.Verified.After(out.Verified) {
			out.Verified = e.Verified
		}
		if e.LossMs <= appliedMs {
			out.LossMs = max(out.LossMs, e.LossMs)
		}
	}
	out.Fetched = out.Uploaded.IsZero() // keeps the delay for readers of the bucket
	return l.record(out)
}

var errInputReplaced = errors.New("a block was replaced during the build")

// wasReplaced reports whether an unreadable input's node no longer has it, but has a block that may be its
// replacement.
func (s *Shipper) wasReplaced(ctx context.Context, w layout.Window, bad input) bool {
	var now Holding
	if bad.node == s.cfg.Node {
		now = s.Holding(w)
	} else {
		now = s.cfg.Members.Holdings(ctx, w)[bad.node]
	}
	blocks := slices.Concat(now.Blocks, now.Partial)
	isListed := slices.ContainsFunc(blocks, func(b HeldBlock) bool { return b.ID == bad.ID })
	return !isListed && slices.ContainsFunc(blocks, func(b HeldBlock) bool { return b.Shipped || b.Lost })
}
