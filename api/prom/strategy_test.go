package prom

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/prometheus/prometheus/promql"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/budget"
	"github.com/muster-metrics/muster/tsdb/dedup"
)

type strategyCase struct {
	from    strategy
	outcome outcome
	to      strategy
	action  action
}

func checkStrategies(t *testing.T, cases map[string]strategyCase) {
	t.Helper()
	for name, c := range cases {
		t.Run(name, func(t *testing.T) {
			to, action := c.from.next(c.outcome)
			require.Equal(t, c.to, to)
			require.Equal(t, c.action, action)
		})
	}
}

func TestTheStrategyAfterAFailure(t *testing.T) {
	large, busy := budget.ErrMemory, budget.ErrBusy
	samples := promql.ErrTooManySamples("query execution")
	other := errors.New("broken")
	counting, skipping := strategy{votes: dedup.CountVotes}, strategy{votes: dedup.SkipVotes}
	piece := pieceLength{running: 101}
	checkStrategies(t, map[string]strategyCase{
		"an ordinary error is final":      {outcome: outcome{err: other, usedSummaries: true, canReduce: true, pieces: piece}, action: finish},
		"so is a query that cannot fit":   {outcome: outcome{err: large}, action: finish},
		"so is a full queue":              {outcome: outcome{err: budget.ErrGateFull, canReduce: true, pieces: piece}, action: finish},
		"summaries go first":              {outcome: outcome{err: large, usedSummaries: true, canReduce: true, pieces: piece}, to: strategy{withoutSummaries: true}, action: retryNow},
		"also before a wait":              {outcome: outcome{err: busy, usedSummaries: true}, to: strategy{withoutSummaries: true}, action: retryNow},
		"other reads are awaited":         {outcome: outcome{err: busy, canReduce: true, pieces: piece}, action: retryWithReserve},
		"but not after the request's end": {outcome: outcome{err: busy, ended: true}, action: finish},
		"a wait keeps the pieces' length": {outcome: outcome{err: busy, pieces: pieceLength{limit: 8, running: 8}}, to: strategy{pieceLimit: 8}, action: retryWithReserve},
		"series are reduced":              {outcome: outcome{err: large, canReduce: true, pieces: piece}, to: strategy{reduce: true}, action: retryNow},
		"but not for too many samples":    {outcome: outcome{err: samples, usedSummaries: true, canReduce: true}, action: finish},
		"a piece is halved for memory":    {outcome: outcome{err: large, pieces: piece}, to: strategy{pieceLimit: 51}, action: retryNow},
		"and for samples":                 {outcome: outcome{err: samples, pieces: piece}, to: strategy{pieceLimit: 51}, action: retryNow},
		"the shortest piece is not":       {outcome: outcome{err: large, pieces: pieceLength{limit: 3, running: 3}}, to: strategy{pieceLimit: 3}, action: finish},
		"votes are given up":              {from: counting, outcome: outcome{err: other}, to: skipping, action: retryNow},
		"after the other remedies":        {from: counting, outcome: outcome{err: large, canReduce: true}, to: strategy{votes: dedup.CountVotes, reduce: true}, action: retryNow},
		"only once":                       {from: skipping, outcome: outcome{err: large}, to: skipping, action: finish},
		"and not after a timeout":         {from: counting, outcome: outcome{err: context.DeadlineExceeded, ended: true}, to: counting, action: finish},
	})
}

func TestTheStrategyAfterAResponse(t *testing.T) {
	of := func(v completeness) outcome { return outcome{completeness: v, timeLeft: time.Minute} }
	missing := []missingPart{{note: "n2"}}
	busy := completeness{memberBusy: true, missing: missing}
	paused := func(d time.Duration) strategy { return strategy{backoff: d} }
	counting, skipping := strategy{votes: dedup.CountVotes}, strategy{votes: dedup.SkipVotes}
	checkStrategies(t, map[string]strategyCase{
		"a complete response is final":      {outcome: of(completeness{}), action: finish},
		"also without slow or busy members": {outcome: of(completeness{memberSkipped: true, memberBusy: true}), action: finish},
		"so is one without a dead member":   {outcome: of(completeness{missing: missing}), action: finish},
		"a slow member has missing samples": {outcome: of(completeness{memberSkipped: true, memberBusy: true, outdated: true, missing: missing}), to: strategy{awaitsSlow: true}, action: retryNow},
		"or samples of a power cut":         {outcome: of(completeness{memberSkipped: true, powerCuts: map[powerCut]bool{{}: true}}), to: strategy{awaitsSlow: true}, action: retryNow},
		"or a vote":                         {outcome: of(completeness{memberSkipped: true, disputed: true}), to: strategy{awaitsSlow: true}, action: retryNow},
		"a busy member gets a pause":        {outcome: of(busy), to: paused(minMemberBackoff), action: retryAfterPause},
		"also for its vote":                 {outcome: of(completeness{memberBusy: true, undecided: true}), to: paused(minMemberBackoff), action: retryAfterPause},
		"the pause doubles":                 {from: paused(time.Second / 4), outcome: of(busy), to: paused(time.Second / 2), action: retryAfterPause},
		"up to its limit":                   {from: paused(maxMemberBackoff), outcome: of(busy), to: paused(maxMemberBackoff), action: retryAfterPause},
		"and needs twice its time":          {outcome: outcome{completeness: busy, timeLeft: 2 * minMemberBackoff}, action: finish},
		"moved slots are read again":        {outcome: of(completeness{outdated: true, disputed: true}), to: strategy{refreshed: true}, action: retryNow},
		"but only once":                     {from: strategy{refreshed: true}, outcome: of(completeness{outdated: true}), to: strategy{refreshed: true}, action: finish},
		"a dispute is put to a vote":        {outcome: of(completeness{disputed: true}), to: counting, action: retryNow},
		"whose result is final":             {from: counting, outcome: of(completeness{disputed: true}), to: counting, action: finish},
		"a failed vote is not repeated":     {from: skipping, outcome: of(completeness{disputed: true}), to: skipping, action: finish},
		"remedies stay, and pieces restart": {from: strategy{reduce: true, withoutSummaries: true, pieceLimit: 4}, outcome: of(completeness{outdated: true}), to: strategy{reduce: true, withoutSummaries: true, refreshed: true}, action: retryNow},
	})
}
