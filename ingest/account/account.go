// Package account records what became of writes, from one value, the Result of a write: in metrics, in
// the log, in the list of senders, and in the history of refusals that a tenant's owner sees. The answer
// to the sender is made of it too, so that all of them say the same.
//
// Everything is bounded. A sender can invent any name, so only tenants that exist are named.
package account

import (
	"fmt"
	"log/slog"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Config of an Account. Log is required.
type Config struct {
	// Now is this node's clock. Default time.Now.
	Now func() time.Time
	Log *slog.Logger
	// Offered returns what a tenant with a limit per second has offered in the last minute on this
	// node, which began to count at a time. nil: no tenant has one.
	Offered func(tenant string, began time.Time) (samples, newSeries float64)
}

// Account is what this node knows about the writes that came to it.
type Account struct {
	*metrics
	cfg      Config
	activity *activityLog
	log      rejectionLog
	senders  *senderTable
	totals   totals
}

// New returns an empty Account; reg may be nil.
func New(cfg Config, reg prometheus.Registerer) *Account {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	return &Account{metrics: newMetrics(reg), cfg: cfg, activity: newActivityLog(cfg.Now), log: rejectionLog{log: cfg.Log}, senders: newSenderTable()}
}

// Request is a request that is being answered.
type Request struct {
	Source
	Protocol               string
	Known                  bool // the tenant exists
	Bytes, Series, Samples int
	Result                 *Result // nil: nothing was stored, and all samples have the same fate
}

// Answered accounts for a request that got an answer. status is the reason for it, and sent what the
// sender was told instead if it would misunderstand that.
func (a *Account) Answered(q *Request, status, sent int, text string, took time.Duration) {
	a.totals.answered(took)
	a.answered(q, sent, took)
	if q.Result == nil {
		a.refusedWhole(q, status, text)
	}
	if q.Known {
		a.sent(q)
	}
}

func (a *Account) sent(q *Request) {
	stored, refused := 0, 0
	if q.Result != nil && !q.Result.OnlyWaits() {
		stored, refused = q.Result.Stored, q.Result.Refused
	}
	a.senders.add(q.Source, q.Protocol, stored, refused)
}

// Forwarded accounts for the samples of one tenant that a Thanos router has sent.
func (a *Account) Forwarded(who Source, r *Result) {
	a.sent(&Request{Source: who, Protocol: "Thanos", Result: r})
}

// refusedWhole records a request, or the part of one tenant, that was refused as a whole.
func (a *Account) refusedWhole(q *Request, status int, text string) {
	kind, ok := refusalKinds[status]
	if !ok {
		return
	}
	tenant := q.Tenant
	if !q.Known {
		tenant = ""
	}
	a.log.add(tenant, kind, status, q.Samples, text)
	if reason, lost := lossReasons[status]; lost { // OverRate counts 429
		a.activity.lose(tenant, clusterpb.TenantLoss_REFUSED_REQUESTS, reason, 1)
	}
	if tenant != "" && status < http.StatusInternalServerError { // else the sender has done nothing wrong
		a.log.history.add(tenant, Refusal{Time: time.Now(), Reason: kind, Samples: q.Samples, Detail: text, From: q.From})
	}
}

// RefusedPart accounts for the samples of a request that were refused with their tenant. who has sent
// them; its tenant is "" if it does not exist.
func (a *Account) RefusedPart(who Source, samples, status int, text string) {
	a.refusedWhole(&Request{Source: who, Known: who.Tenant != "", Samples: samples}, status, text)
}

// Unauthenticated accounts for a write that was refused for its credentials or its tenant, before anything
// else. tenant is "" unless it exists and the sender may write for it.
func (a *Account) Unauthenticated(tenant string, status int, why string) {
	a.requests.WithLabelValues(strconv.Itoa(status), "post", "").Inc()
	a.RefusedPart(Source{Tenant: tenant}, 0, status, Excerpt(why))
}

// UnknownPath accounts for a request that was meant to be a write. The tenant of who is "" if it does not
// exist.
func (a *Account) UnknownPath(who Source, path, text string) {
	const status = http.StatusNotFound
	a.Remember(who.Tenant)
	a.requests.WithLabelValues(strconv.Itoa(status), "post", who.Tenant).Inc()
	a.activity.lose(who.Tenant, clusterpb.TenantLoss_REFUSED_REQUESTS, lossReasons[status], 1)
	a.senders.add(who, "unknown path "+Excerpt(path), 0, 0)
	a.log.add(who.Tenant, refusalKinds[status], status, 0, Excerpt(fmt.Sprintf("POST %s from %s, %s", Excerpt(path), who.From, who.Client)))
	if who.Tenant != "" {
		a.log.history.add(who.Tenant, Refusal{Time: time.Now(), Reason: refusalKinds[status], Detail: text, From: who.From})
	}
}

// Write accounts for the samples and exemplars of a write.
func (a *Account) Write(who Source, r *Result) {
	a.written(who.Tenant, r)
	a.activity.acknowledge(who.Tenant, r.Stored)
	if r.Deferred > 0 {
		status, text := r.Answer()
		a.log.add(who.Tenant, "no quorum", status, r.Deferred, Excerpt(text))
	} else if r.HA != (HACounts{}) && r.Waiting == 0 { // else they are counted when they come again
		a.countGrouped(who.Tenant, r.HA)
	}
	a.Refuse(who, r.Refusals)
}

// Refuse accounts for samples that were refused for good. The tenant of who is "" if it does not exist.
func (a *Account) Refuse(who Source, reasons []Reason) {
	for _, r := range reasons {
		a.refused.WithLabelValues(who.Tenant, r.Kind).Add(float64(r.Count))
		a.activity.refuse(who.Tenant, r.Kind, r.Count)
		a.log.add(who.Tenant, r.Kind, http.StatusBadRequest, r.Count, Excerpt(r.Series))
		if who.Tenant != "" {
			a.log.history.add(who.Tenant, Refusal{Time: time.Now(), Reason: r.Kind, Samples: r.Count, Series: metricFirst(r.Series), Detail: r.Detail, From: who.From})
		}
	}
}

// LogInterval is how often Log wants to be called.
const LogInterval = rejectionLogInterval / 6

// Log writes lines about refusals that have waited for their turn.
func (a *Account) Log() { a.log.sweep() }

// Sweep forgets tenants that are gone.
func (a *Account) Sweep(known func(tenant string) bool) {
	a.activity.sweep(known)
	a.metrics.sweep(known)
}
