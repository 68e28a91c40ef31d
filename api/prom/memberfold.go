package prom

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/muster-metrics/muster/api/prom/estimate"
	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/fold"
)

// A memberFold leads both rounds of a fold on the members (see cluster/read/share.go).
type memberFold struct {
	*querier
	selectPlan
	selector estimate.Selector
	own      *ownShare // nil if this node takes no part
	table    *fold.Table
	memory   *budget.Account // of the digests
	abandon  context.CancelCauseFunc

	digests []read.Digests // of the other members, and then this node's
	scanned sync.WaitGroup // waits for each other member's digests or failure
	judged  chan struct{}  // closed once the following fields are set
	read.Judgement
	known read.FingerprintSet
}

// run fills the table, and returns the number of series. After an error, a select may still succeed.
func (f *memberFold) run(ctx context.Context) (series int, _ error) {
	f.memory = f.account.Part()
	defer f.memory.Close()
	ctx, f.abandon = context.WithCancelCause(ctx)
	defer f.abandon(nil)
	f.digests = make([]read.Digests, len(f.others)+1)
	f.judged = make(chan struct{})
	differing := f.newReplicaSet(ctx, f.tracked)
	for i, node := range f.others {
		differing.active = append(differing.active, cursor{from: f.startMember(ctx, i, node)})
	}
	err := f.judge(ctx, differing)
	if err == nil {
		close(f.judged)
		err = f.evaluate(ctx, differing)
	}
	if cause := context.Cause(ctx); cause != nil {
		return 0, cause
	}
	return f.Series, err
}

// startMember calls another member. If the member fails before it has sent its digests, the fold goes on without it.
func (f *memberFold) startMember(ctx context.Context, i int, node string) *memberStream {
	f.scanned.Add(1)
	leaveFirstRound := sync.OnceFunc(f.scanned.Done)
	hasShare := false
	c := read.FoldCall{Selection: f.req, Table: f.table, CounterFunction: f.selector.CounterFunction(), Memory: f.memory}
	c.Judge = func(all read.Digests) ([]byte, read.FingerprintSet, error) {
		if hasShare {
			return nil, nil, errors.New("the member has sent its digests twice")
		}
		f.digests[i], hasShare = all, true
		leaveFirstRound()
		select {
		case <-f.judged:
			return f.Verdicts[i], f.known, nil
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		}
	}
	call := func(handle func(*read.EncodedResponse) error) error { return f.api.members.Fold(ctx, node, c, handle) }
	return f.startCall(ctx, f.req, call, func(from *peerpb.Provenance, err error) {
		defer leaveFirstRound()
		if err == nil {
			f.memberResponded(f.tracked, node, from)
			return
		}
		if !read.IsRefusal(err) {
			f.memberFailed(ctx, node, err)
		}
		if hasShare || read.IsRefusal(err) {
			f.abandon(fmt.Errorf("fold on %s: %w", node, err))
		}
	})
}

// judge ends the first round, and adds this node's differing series to the set.
func (f *memberFold) judge(ctx context.Context, differing *replicaSet) (err error) {
	self := len(f.others)
	if f.own != nil {
		if f.digests[self], err = f.own.Digests(ctx, &f.table.Plan); err != nil {
			return err
		}
	}
	f.scanned.Wait()
	if f.Judgement, err = read.Judge(ctx, &f.api.helpers, f.digests); err != nil {
		return err
	}
	if f.Groups > 1 && seriesPerResult*f.Groups*max(f.table.K, 1) > f.Series && !f.api.cfg.FoldsAll {
		return errManyGroups
	}
	if f.own == nil {
		return nil
	}
	own, err := f.own.Differing(ctx, f.Verdicts[self], f.account)
	f.known = differing.addOwn(localSeriesOf(own), f.req, len(f.others))
	return err
}

// seriesPerResult is the average size of a group below which its cells are larger than the samples of its series.
const seriesPerResult = 3

// evaluate runs this node's part of the second round, and waits for the other members.
func (f *memberFold) evaluate(ctx context.Context, differing *replicaSet) error {
	if f.own != nil {
		if err := f.own.Evaluate(ctx, f.Verdicts[len(f.others)], f.table, f.selector.CounterFunction()); err != nil {
			return err
		}
		f.ownReadEnded(ctx, f.tracked, f.own.stores, nil)
	}
	merged, err := drain(differing)
	f.selected.Add(-int64(len(merged))) // the caller counts all series
	if err != nil {
		return err
	}
	if f.selector.RefusesAny(merged) {
		return fold.ErrLabels
	}
	return f.table.Add(ctx, &f.api.helpers, len(merged), fold.ListSource(merged))
}
