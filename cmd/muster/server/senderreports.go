package server

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/members"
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

// senderReports lists the senders and the refused samples of the whole cluster. Each member reports
// only the requests that it received itself.
type senderReports struct {
	node     *Node
	senders  members.Question[tenantQuestion, memberSenders]
	refusals members.Question[tenantQuestion, []admin.Refusal]
}

type tenantQuestion struct {
	Tenant string `json:"tenant"`
	Limit  int    `json:"limit"`
}

type memberSenders struct {
	Senders []admin.Sender `json:"senders"`
	Total   int            `json:"total"`
}

func newSenderReports(n *Node) *senderReports {
	s := &senderReports{node: n}
	s.senders, s.refusals = members.Handle(n.members, "senders", s.ownSenders), members.Handle(n.members, "refusals", s.ownRefusals)
	return s
}

// ownSenders returns the senders that write to this node.
func (s *senderReports) ownSenders(_ context.Context, q tenantQuestion) (out memberSenders, _ error) {
	top, total := s.node.ingest.Account.Senders(q.Tenant, max(q.Limit, 0))
	out.Total = total
	for _, t := range top {
		out.Senders = append(out.Senders, admin.Sender{
			Tenant: t.Tenant, From: t.From, Client: t.Client, Protocol: t.Protocol, Nodes: []string{s.node.cfg.Name},
			SamplesPerSecond: t.SamplesPerSecond, Refused: t.Refused, Last: t.Last.UTC().Truncate(time.Second),
		})
	}
	return out, nil
}

// ownRefusals returns the recent writes of a tenant in which this node refused samples.
func (s *senderReports) ownRefusals(_ context.Context, q tenantQuestion) (out []admin.Refusal, _ error) {
	all := s.node.ingest.Account.Refusals(q.Tenant)
	for _, r := range all[:min(len(all), max(q.Limit, 0))] {
		out = append(out, admin.Refusal{
			Time: r.Time.UTC().Truncate(time.Millisecond), Node: s.node.cfg.Name, Reason: r.Reason, Samples: r.Samples,
			Series: r.Series, Detail: r.Detail, From: r.From,
		})
	}
	return out, nil
}

func (s *senderReports) listSenders(r *http.Request) (any, error) {
	limit, err := admin.LimitOf(r)
	if err != nil {
		return nil, err
	}
	tenant := r.URL.Query().Get("tenant")
	if s.node.Cluster.State().Cluster() == nil {
		return nil, state.ErrNoCluster
	}
	if r.URL.Query().Has("tenant") {
		if err := s.node.checkTenant(tenant); err != nil {
			return nil, err
		}
	}
	answers, missing := s.senders.AskAll(r.Context(), tenantQuestion{tenant, s.node.members.Share(maxSenders, 50)})
	out := mergeSenders(answers, limit, missing)
	out.SenderGroups = admin.SenderGroupsOf(s.node.Cluster.State(), tenant, limit)
	return out, nil
}

// mergeSenders combines the members' statistics for each sender and returns the senders with the
// highest rates.
func mergeSenders(answers []members.Answer[memberSenders], limit int, missing []string) admin.Senders {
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

func (s *senderReports) listRefusals(r *http.Request) (any, error) {
	id := r.PathValue("id")
	if err := s.node.checkTenant(id); err != nil {
		return nil, err
	}
	answers, missing := s.refusals.AskAll(r.Context(), tenantQuestion{id, s.node.members.Share(100*maxListedRefusals, 10)})
	out := admin.Refusals{Refusals: []admin.Refusal{}, Missing: append([]string{}, missing...)}
	for _, a := range answers {
		out.Refusals = append(out.Refusals, a.Body...)
	}
	slices.SortStableFunc(out.Refusals, func(a, b admin.Refusal) int { return b.Time.Compare(a.Time) })
	out.Refusals = out.Refusals[:min(len(out.Refusals), maxListedRefusals)]
	return out, nil
}
