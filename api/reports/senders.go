package reports

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/clusterstatus"
	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state"
)

const (
	// maxSenders is the approximate total number of senders that all members return. The senders
	// with the highest rates are included, unless a load balancer spreads thousands of equal
	// senders over the members.
	maxSenders = 20_000
	// maxListedRefusals is the maximum number of refusals in a response.
	maxListedRefusals = 100
)

// Writes provides the statistics of the write requests that this node has received.
type Writes interface {
	// Senders returns at most limit senders with the highest sample rates, and the total number of
	// senders. It leaves each sender's Nodes field unset.
	Senders(tenant string, limit int) (top []admin.Sender, total int)
	// Refusals returns a tenant's recently refused writes. It leaves each entry's Node field unset.
	Refusals(tenant string) []admin.Refusal
}

// Senders lists the senders and the refused samples of the whole cluster. Each member reports
// only the requests that it received itself.
type Senders struct {
	members  *fanout.Group
	state    func() *state.State
	writes   Writes
	senders  fanout.Call[tenantQuery, memberSenders]
	refusals fanout.Call[tenantQuery, []admin.Refusal]
}

type tenantQuery struct {
	Tenant string `json:"tenant"`
	Limit  int    `json:"limit"`
}

type memberSenders struct {
	Senders []admin.Sender `json:"senders"`
	Total   int            `json:"total"`
}

// NewSenders registers the handlers through which other members request this node's senders and
// refused writes.
func NewSenders(group *fanout.Group, current func() *state.State, writes Writes) *Senders {
	s := &Senders{members: group, state: current, writes: writes}
	s.senders, s.refusals = fanout.Handle(group, "senders", s.ownSenders), fanout.Handle(group, "refusals", s.ownRefusals)
	return s
}

// ownSenders returns the senders that write to this node.
func (s *Senders) ownSenders(_ context.Context, q tenantQuery) (out memberSenders, _ error) {
	top, total := s.writes.Senders(q.Tenant, max(q.Limit, 0))
	out.Total = total
	for _, t := range top {
		t.Nodes, t.Last = []string{s.members.Self()}, t.Last.UTC().Truncate(time.Second)
		out.Senders = append(out.Senders, t)
	}
	return out, nil
}

// ownRefusals returns the recent writes of a tenant in which this node refused samples.
func (s *Senders) ownRefusals(_ context.Context, q tenantQuery) (out []admin.Refusal, _ error) {
	all := s.writes.Refusals(q.Tenant)
	for _, r := range all[:min(len(all), max(q.Limit, 0))] {
		r.Node, r.Time = s.members.Self(), r.Time.UTC().Truncate(time.Millisecond)
		out = append(out, r)
	}
	return out, nil
}

// List handles GET /senders.
func (s *Senders) List(r *http.Request) (any, error) {
	limit, err := admin.LimitOf(r)
	if err != nil {
		return nil, err
	}
	tenant := r.URL.Query().Get("tenant")
	if s.state().Cluster() == nil {
		return nil, state.ErrNoCluster
	}
	if r.URL.Query().Has("tenant") {
		if err := checkTenant(s.state(), tenant); err != nil {
			return nil, err
		}
	}
	answers, missing := s.senders.DoAll(r.Context(), tenantQuery{tenant, s.members.Share(maxSenders, 50)})
	out := mergeSenders(answers, limit, missing)
	out.SenderGroups = clusterstatus.SenderGroupsOf(s.state(), tenant, limit)
	return out, nil
}

// mergeSenders combines the members' statistics for each sender and returns the senders with the
// highest rates.
func mergeSenders(answers []fanout.Response[memberSenders], limit int, missing []string) admin.Senders {
	type key struct{ tenant, from, client string }
	all, total := map[key]*admin.Sender{}, 0
	for _, a := range answers {
		total = max(total, a.Body.Total)
		for _, s := range a.Body.Senders {
			same := all[key{s.Tenant, s.From, s.Client}]
			if same == nil {
				all[key{s.Tenant, s.From, s.Client}] = &s
				continue
			}
			same.Nodes = append(same.Nodes, s.Nodes...)
			same.SamplesPerSecond += s.SamplesPerSecond
			same.Refused += s.Refused
			if s.Last.After(same.Last) {
				same.Last, same.Protocol = s.Last, s.Protocol
			}
		}
	}
	out := admin.Senders{Senders: []admin.Sender{}, Total: max(total, len(all)), Missing: append([]string{}, missing...)}
	for _, s := range all {
		out.Senders = append(out.Senders, *s)
	}
	slices.SortFunc(out.Senders, func(a, b admin.Sender) int {
		return cmp.Or(cmp.Compare(b.SamplesPerSecond, a.SamplesPerSecond), b.Last.Compare(a.Last), cmp.Compare(a.Tenant, b.Tenant),
			cmp.Compare(a.From, b.From), cmp.Compare(a.Client, b.Client))
	})
	out.Senders = out.Senders[:min(len(out.Senders), limit)]
	return out
}

// ListRefusals handles GET /tenants/{id}/refusals.
func (s *Senders) ListRefusals(r *http.Request) (any, error) {
	id := r.PathValue("id")
	if err := checkTenant(s.state(), id); err != nil {
		return nil, err
	}
	out := s.Refusals(r.Context(), id)
	out.Refusals = out.Refusals[:min(len(out.Refusals), maxListedRefusals)]
	return out, nil
}

// Refusals returns all members' recent refusals of a tenant's writes, newest first.
func (s *Senders) Refusals(ctx context.Context, id string) admin.Refusals {
	answers, missing := s.refusals.DoAll(ctx, tenantQuery{id, s.members.Share(100*maxListedRefusals, 10)})
	out := admin.Refusals{Refusals: []admin.Refusal{}, Missing: append([]string{}, missing...)}
	for _, a := range answers {
		out.Refusals = append(out.Refusals, a.Body...)
	}
	slices.SortStableFunc(out.Refusals, func(a, b admin.Refusal) int { return b.Time.Compare(a.Time) })
	return out
}
