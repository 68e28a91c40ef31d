// Package account records the results of writes. Metrics, log lines, the list of senders, the
// refusal history that a tenant's owner sees, and the response to the sender are all derived from
// one value, the Result of a write, so that they agree.
//
// All memory use is bounded. A sender can make up any tenant name, so only tenants that exist are
// recorded by name.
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

// Config configures an Account. Log is required.
type Config struct {
	// Now is this node's clock. Default time.Now.
	Now func() time.Time
	Log *slog.Logger
	// Offered returns the rates of samples and new series that a rate-limited tenant has sent to
	// this node in the last minute, accepted or not. The began argument is the time at which the
	// node started counting. If Offered is nil, no tenant has a rate limit.
	Offered func(tenant string, began time.Time) (samples, newSeries float64)
}

// Account holds the statistics of the writes that this node has received.
type Account struct {
	*metrics
	cfg      Config
	activity *activityLog
	log      rejectionLog
	senders  *senderTable
	totals   totals

	deltas exampleLog
	scopes exampleLog
}

// New returns an empty Account; reg may be nil.
func New(cfg Config, reg prometheus.Registerer) *Account {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	return &Account{metrics: newMetrics(reg), cfg: cfg, activity: newActivityLog(cfg.Now), log: rejectionLog{log: cfg.Log}, senders: newSenderTable()}
}

// Request describes a write request that is being served.
type Request struct {
	Source
	Protocol               string
	Known                  bool // whether the tenant exists
	Throttled              bool // whether the request failed because of the tenant's own memory use
	Bytes, Series, Samples int
	Result                 *Result // nil if the request failed as a whole and nothing was stored
}

// Answered records a completed request. The status argument is the HTTP status that describes the
// result. The sent argument is the status that was actually sent, which differs for senders that
// would misinterpret the usual one.
func (a *Account) Answered(q *Request, status, sent int, text string, took time.Duration) {
	a.totals.answered(took)
	counted := sent
	if status == http.StatusTooManyRequests { // alerts take any 5xx for a fault of the cluster
		counted = status
	}
	a.answered(q, counted, took)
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

// Forwarded records the samples that a Thanos router has sent for one tenant.
func (a *Account) Forwarded(who Source, r *Result) {
	a.sent(&Request{Source: who, Protocol: "Thanos", Result: r})
}

// refusedWhole records that a request, or one tenant's part of it, was refused entirely.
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
	if reason, lost := lossReasons[status]; lost { // lossReasons omits 429, because Account.OverRate counts those requests
		a.activity.lose(tenant, clusterpb.TenantLoss_REFUSED_REQUESTS, reason, 1)
	}
	if tenant != "" && status < http.StatusInternalServerError { // a 5xx status is not the sender's fault, so it is left out of the tenant's refusal history
		a.log.history.add(tenant, Refusal{Time: time.Now(), Reason: kind, Samples: q.Samples, Detail: text, From: q.From, Split: q.Split})
	}
}

// RefusedPart records that one tenant's part of a request was refused entirely. The Source
// identifies the sender; its Tenant is "" if the tenant does not exist.
func (a *Account) RefusedPart(who Source, samples, status int, text string) {
	a.refusedWhole(&Request{Source: who, Known: who.Tenant != "", Samples: samples}, status, text)
}

// Unauthenticated records a write that was refused during authentication, because of its
// credentials or its tenant. The tenant argument is "" unless the tenant exists and the sender has
// one of its credentials.
func (a *Account) Unauthenticated(tenant string, status int, why string) {
	a.requests.WithLabelValues(strconv.Itoa(status), "post", "").Inc()
	a.RefusedPart(Source{Tenant: tenant}, 0, status, Excerpt(why))
}

// Untrusted counts a write that got 503 because its address is not trusted, and shows the latest reason in the list of
// senders. It is not counted in http_requests_total, where alerts take any 5xx for a fault of the cluster. Package trust
// informs the status and the log.
func (a *Account) Untrusted(why string) {
	a.untrusted.Inc()
	a.senders.add(Source{}, "refused: "+Excerpt(why), 0, 0)
}

// UnknownPath records a write that was sent to a path that does not exist. who.Tenant is "" if the
// tenant does not exist.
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

// Write records the result of a write's samples and exemplars.
func (a *Account) Write(who Source, r *Result) {
	a.written(who.Tenant, r)
	a.activity.acknowledge(who.Tenant, r.Stored)
	if r.Deferred > 0 {
		status, text := r.Answer()
		kind := "no quorum"
		if r.IsThrottled() {
			kind = "throttled"
		}
		a.log.add(who.Tenant, kind, status, r.Deferred, Excerpt(text))
	} else if r.HA != (HACounts{}) && r.Waiting == 0 { // if a standby's samples are held back, HA statistics are counted on the retry
		a.countGrouped(who.Tenant, r.HA)
	}
	a.Refuse(who, r.Refusals)
}

// Refuse records permanently refused samples. who.Tenant is "" if the tenant does not exist.
func (a *Account) Refuse(who Source, reasons []Reason) {
	for _, r := range reasons {
		a.refused.WithLabelValues(who.Tenant, r.Kind).Add(float64(r.Count))
		a.activity.refuse(who.Tenant, r.Kind, r.Count)
		a.log.add(who.Tenant, r.Kind, http.StatusBadRequest, r.Count, Excerpt(r.Series))
		if who.Tenant != "" {
			a.log.history.add(who.Tenant, Refusal{Time: time.Now(), Reason: r.Kind, Samples: r.Count, Series: metricFirst(r.Series), Detail: r.Detail, From: who.From, Split: who.Split})
		}
	}
}

// LogInterval is how often Log should be called.
const LogInterval = rejectionLogInterval / 6

// Log logs the refusals that were held back by the log's rate limit and are now due.
func (a *Account) Log() { a.log.sweep() }

// Sweep drops the statistics of tenants that no longer exist.
func (a *Account) Sweep(known func(tenant string) bool) {
	a.activity.sweep(known)
	a.metrics.sweep(known)
}
