package arrivals

import (
	"context"
	"maps"

	"github.com/muster-metrics/muster/cluster/fanout"
)

const (
	// peersPerRound is the number of random members to which a node sends its changed records. They pass them on.
	peersPerRound = 2
	// fullExchangeRounds is the time after which a node learns the changes that it has missed.
	fullExchangeRounds = 30
)

// A message is a request to a member, or its response.
type message struct {
	Records map[string]Record `json:"records,omitempty"`
	// All asks for unchanged records too.
	All bool `json:"all,omitempty"`
}

// serve responds to the other members, and returns the function that asks them.
func (t *Tracker) serve(members *fanout.Group) func(context.Context, message) []message {
	call := fanout.Handle(members, "arrivals", func(_ context.Context, m message) (message, error) { return t.respond(m), nil })
	return func(ctx context.Context, m message) (responses []message) {
		for _, a := range call.DoRandom(ctx, m, peersPerRound) {
			responses = append(responses, a.Body)
		}
		return responses
	}
}

func (t *Tracker) exchange(ctx context.Context, all bool) {
	request := message{Records: t.export(false), All: all}
	if (len(request.Records) == 0 && !all) || t.cfg.State().Cluster() == nil {
		return
	}
	began := t.now()
	responses := t.ask(ctx, request)
	for _, response := range responses {
		t.merge(response.Records)
	}
	isAnswered := len(responses) > 0 || t.isAlone()
	if all && isAnswered && !t.isLeaderless() {
		t.confirmed.Store(int64(began))
	}
}

func (t *Tracker) isAlone() bool { return len(t.cfg.State().Members()) == 1 }

func (t *Tracker) isLeaderless() bool { return t.cfg.Leaderless != nil && t.cfg.Leaderless() }

func (t *Tracker) respond(request message) message {
	t.merge(request.Records)
	records := t.export(request.All)
	maps.DeleteFunc(records, func(tenant string, r Record) bool { return request.Records[tenant] == r })
	return message{Records: records}
}

// export returns all records, or the recently changed ones.
func (t *Tracker) export(all bool) map[string]Record {
	t.mu.Lock()
	defer t.mu.Unlock()
	records := map[string]Record{}
	for tenant, r := range t.records {
		if _, changed := t.changed[tenant]; changed || all {
			records[tenant] = r
		}
	}
	return records
}

func (t *Tracker) merge(records map[string]Record) {
	st, now := t.cfg.State(), t.now()
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, other := range records {
		_, known := t.records[id] // a starting node may not have the tenant in its control state yet
		if !t.isExpired(other, now) && (!known || st.Tenant(id).GetIncarnation() == other.Incarnation) {
			t.update(id, other.Incarnation, func(r *Record) { r.merge(other, t.margin) })
		}
	}
}
