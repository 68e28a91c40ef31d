package tokenuse

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"sync"
	"time"

	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

const (
	roundLength   = 10 * time.Second
	peersPerRound = 2
	// A round fetches the records of requests in the last recentRounds, and each fullRounds all records.
	recentRounds = 12
	fullRounds   = 60
	// maxUnsaved is the age of a last use that a crash can lose.
	maxUnsaved = 10 * time.Minute
)

// A request selects a member's records by token or, if Tokens is empty, by the time of their last request.
type request struct {
	Tokens []key      `json:"tokens,omitempty"`
	Since  model.Time `json:"since,omitzero"`
}

func (t *Tracker) respond(_ context.Context, q request) (records, error) {
	if len(q.Tokens) == 0 {
		return t.filter(func(r record) bool { return r.latest() >= q.Since }), nil
	}
	found := records{}
	for _, k := range q.Tokens {
		if r := t.recordOf(k); r != (record{}) {
			found[k] = r
		}
	}
	return found, nil
}

// Refresh fetches the tokens' records from all members, and returns the members that did not respond.
func (t *Tracker) Refresh(ctx context.Context, tokens ...*clusterpb.TenantToken) (missing []string) {
	if t.members == nil || len(tokens) == 0 {
		return nil
	}
	var q request
	for _, token := range tokens {
		q.Tokens = append(q.Tokens, keyOf(token.GetHash()))
	}
	responses, missing := t.members.DoAll(ctx, q)
	t.mergeResponses(responses)
	return missing
}

// mergeResponses ignores times in the future, which a wrong clock has left.
func (t *Tracker) mergeResponses(responses []fanout.Response[records]) {
	limit := t.now().Add(maxClockLead)
	withinLimit := func(at, _ model.Time) model.Time {
		if at > limit {
			return 0
		}
		return at
	}
	for _, response := range responses {
		for k, r := range response.Body {
			r.Use = r.combine(Use{}, withinLimit)
			t.merge(k, r)
		}
	}
}

// Run loads the file, and keeps it and the records current until ctx is done.
func (t *Tracker) Run(ctx context.Context) error {
	round := t.cfg.Timing.Interval(roundLength)
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { t.keepFile(ctx, round) }) // a hung disk must not stop the exchange
	peers := t.members.Apart()
	rounds := 0
	timing.Every(ctx, round, func() {
		q := request{Since: t.now().Add(-recentRounds * round)}
		if rounds%fullRounds == 0 {
			q.Since = 0
			t.sweep()
		}
		rounds++
		t.mergeResponses(peers.DoRandom(ctx, q, peersPerRound))
	})
	return nil
}

func (t *Tracker) keepFile(ctx context.Context, round time.Duration) {
	var saved records
	if err := durable.ReadJSON(t.cfg.File, &saved); err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.cfg.Log.Warn("failed to read the tokens' last uses, continuing without them", "err", err)
	}
	for k, r := range saved {
		t.merge(k, r)
	}
	failing := false
	save := func(isSaved func(old, current record) bool) {
		current := t.all()
		if maps.EqualFunc(saved, current, isSaved) {
			return
		}
		err := durable.WriteJSON(t.cfg.File, current)
		if err == nil {
			saved = current
		} else if !failing {
			t.cfg.Log.Warn("failed to save the tokens' last uses", "err", err)
		}
		failing = err != nil
	}
	timing.Every(ctx, round, func() { save(isNearlySaved) })
	save(func(old, current record) bool { return old == current })
}

func isNearlySaved(old, current record) bool {
	lead := current.combine(old.Use, func(own, other model.Time) model.Time { return own - other })
	old.Use = current.Use
	return lead.latest() < model.Time(maxUnsaved.Milliseconds()) && old == current
}
