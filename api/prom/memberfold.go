package prom

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/muster-metrics/muster/cluster/read"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb/dedup"
	"github.com/muster-metrics/muster/tsdb/fold"
)

// seriesPerResult is the average size of a group on a member below which its cells are larger than its series.
const seriesPerResult = 3

var (
	errFewSeries = errors.New("the selector is too small for a fold")
	errDropped   = errors.New("the member has failed another read of the query")
)

// A memberFold leads both rounds of a fold on the members (see cluster/read/share.go).
type memberFold struct {
	*foldedSelect
	selectPlan
	own       *ownShare   // nil if this node takes no part
	memory    mergeMemory // its failure abandons the fold
	table     *fold.Table
	differing *replicaSet

	digests []read.Digests // of the other members, and then this node's
	scanned sync.WaitGroup // waits for each other member's digests or failure
	judged  chan struct{}  // closed once the following fields are set
	read.Judgement
	known read.FingerprintSet
}

// startMemberFold starts the first round on the other members, so that the selectors of a query wait for them together.
// finish does the rest, and returns the series of results. After its error, a select may still succeed.
func (s *foldedSelect) startMemberFold(ctx context.Context, p selectPlan, own *ownShare) (finish func() ([]*dedup.Series, error)) {
	ctx, abandon := context.WithCancelCause(ctx)
	f := &memberFold{foldedSelect: s, selectPlan: p, own: own, memory: mergeMemory{s.account.Part(), abandon}}
	f.table = fold.NewTable(s.plan, f.memory.account)
	f.differing = s.newReplicaSet(ctx, p.tracked, f.memory)
	f.digests = make([]read.Digests, len(p.others)+1)
	f.judged = make(chan struct{})
	for i, node := range p.others {
		f.differing.active = append(f.differing.active, cursor{from: f.startMember(ctx, i, node)})
	}
	return func() ([]*dedup.Series, error) {
		defer s.mayFail()()
		defer f.memory.account.Close()
		defer abandon(nil)
		if own != nil {
			defer own.close()
		}
		return f.finish(ctx)
	}
}

// startMember calls another member. If the member fails before it has a share, the fold goes on without it.
func (f *memberFold) startMember(ctx context.Context, i int, node string) *memberStream {
	f.scanned.Add(1)
	leaveFirstRound := sync.OnceFunc(f.scanned.Done)
	hasShare := false
	c := read.FoldCall{Selection: f.req, Table: f.table, CounterFunction: f.selector.CounterFunction(), Memory: f.memory.account}
	c.Judge = func(all read.Digests) ([]byte, read.FingerprintSet, error) {
		f.digests[i], hasShare = all, true
		leaveFirstRound()
		select {
		case <-f.judged:
		case <-ctx.Done():
			return nil, nil, ctx.Err()
		}
		if f.digests[i] == nil {
			return nil, nil, errDropped
		}
		return f.Verdicts[i], f.known, nil
	}
	call := func(handle func(*read.EncodedResponse) error) error { return f.api.members.Fold(ctx, node, c, handle) }
	return f.startCall(ctx, f.req, f.memory, call, func(from *peerpb.Provenance, err error) {
		defer leaveFirstRound()
		switch {
		case err == nil:
			f.memberResponded(f.tracked, node, from)
		case read.IsRefusal(err):
			f.memory.fail(fmt.Errorf("fold on %s: %w", node, err))
		case !errors.Is(err, errDropped):
			f.memberFailed(ctx, node, err)
			if hasShare {
				f.memory.fail(err)
			}
		}
	})
}

func (f *memberFold) finish(ctx context.Context) ([]*dedup.Series, error) {
	err := f.judge(ctx)
	if err == nil {
		close(f.judged)
		err = f.evaluate(ctx)
	}
	if err := cmp.Or(context.Cause(ctx), err); err != nil {
		return nil, err
	}
	results, err := f.resultsOf(f.table, f.Series)
	if err != nil {
		return nil, err
	}
	f.selected.Add(int64(f.Series))
	f.api.metrics.memberFolds.Inc()
	return results, nil
}

// judge ends the first round, and adds this node's differing series to the merge.
func (f *memberFold) judge(ctx context.Context) (err error) {
	self := len(f.others)
	if f.own != nil {
		if f.digests[self], err = f.own.Digests(ctx, &f.plan); err != nil {
			return err
		}
	}
	if own := f.digests[self]; seriesPerResult*own.Groups()*max(f.plan.K, 1) > own.Len() && !f.api.cfg.FoldsAll {
		return errManyGroups
	}
	f.scanned.Wait()
	for i, node := range f.others {
		if f.hasFailed(node) {
			f.digests[i] = nil
		}
	}
	if f.Judgement, err = read.Judge(ctx, &f.api.helpers, f.digests); err != nil {
		return err
	}
	if f.isTooSmall(f.Series) && !f.equalsEngine() {
		return errFewSeries
	}
	if f.own == nil {
		return nil
	}
	own, err := f.own.Differing(ctx, f.Verdicts[self], f.memory.account)
	f.known = f.differing.addOwn(localSeriesOf(own), f.req, len(f.others))
	return err
}

// evaluate runs this node's part of the second round, and waits for the other members.
func (f *memberFold) evaluate(ctx context.Context) error {
	if f.own != nil {
		if err := f.own.Evaluate(ctx, f.Verdicts[len(f.others)], f.table, f.selector.CounterFunction()); err != nil {
			return err
		}
		f.ownReadEnded(ctx, f.tracked, f.own.stores, nil)
	}
	merged, err := drain(f.differing)
	f.selected.Add(-int64(len(merged))) // finish counts all series
	if err != nil {
		return err
	}
	if f.selector.RefusesAny(merged) {
		return fold.ErrLabels
	}
	return f.table.Add(ctx, &f.api.helpers, len(merged), fold.ListSource(merged))
}
