package ingest

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/ingest/quorum"
	"github.com/muster-metrics/muster/ingest/rate"
	"github.com/muster-metrics/muster/ingest/view"
	"github.com/muster-metrics/muster/ingest/wire"
)

// serve handles a write request. readFormat derives the body's format from the headers. The checks
// that can refuse a write before it is stored run in the order that the manual documents.
func (i *Ingester) serve(w http.ResponseWriter, r *http.Request, tenant string, readFormat func(http.Header) (bodyFormat, error)) {
	begin := time.Now()
	i.Account.Inflight.Inc()
	defer i.Account.Inflight.Dec()
	q := account.Request{Source: account.SourceOf(r, tenant)}
	r, end := i.tracer.Request(r, tenant)
	m, formatErr := readFormat(r.Header)
	if formatErr == nil {
		m.extra, formatErr = parseParameters(r.URL.RawQuery, m.protocol)
	}
	q.Protocol = m.protocol.String()
	status, text, err := i.receive(w, r, tenant, m, formatErr, &q)
	if err != nil { // the whole request failed, and none of its samples were stored
		w.Header().Set("Retry-After", retryAfterOf(err))
		status, text = statusOf(err), err.Error()+"\n"
		i.reportFailure(tenant, status)
	}
	if concernsNode(err) || status == http.StatusServiceUnavailable && i.fence.Latest().IsCutOff() {
		w.Header().Set("Connection", "close")
	}
	sent := m.sentStatus(status, q.Result)
	m.protocol.setWrittenHeaders(w.Header(), sent, q.Result)
	if m.otlp != nil {
		m.otlp.respond(w, sent, text)
	} else {
		respond(w, sent, "", []byte(text))
	}
	text = account.Excerpt(text)
	end(sent, q, text)
	i.Account.Answered(&q, status, sent, text, time.Since(begin))
}

// receive reads a request, writes its samples, and returns the status and body of the response.
// formatErr is non-nil if the body's format is not supported. A returned error applies to the whole
// request, and means that nothing was stored.
func (i *Ingester) receive(w http.ResponseWriter, r *http.Request, tenant string, m bodyFormat, formatErr error, q *account.Request) (status int, text string, err error) {
	v, t, err := i.lookupTenant(r.Context(), tenant)
	if err != nil {
		return 0, "", err
	}
	if q.Known = !t.IsNew(); q.Known {
		defer i.Account.Serving(tenant)()
	}
	limit := i.cfg.bodyLimit(r.Context(), t)
	if r.ContentLength > limit {
		return 0, "", admit.TooLarge("request body", limit)
	}
	if formatErr != nil {
		return 0, "", formatErr
	}
	if v.SplitLabel == "" { // if a label selects each series' tenant, limits are applied per tenant later
		if err := i.countOverRate(i.Rates.Admit(tenant, t), false); err != nil {
			return 0, "", err
		}
		if err := i.admission.Memory.Throttles(tenant); err != nil {
			q.Throttled = true
			return 0, "", err
		}
	} else if err := i.admission.Memory.RefusesWrites(); err != nil {
		return 0, "", err
	}
	lift := i.admission.LimitBodyTime(w)
	b, err := i.decodeBatch(r, tenant, v, t, m, limit, q)
	if err != nil {
		return 0, "", err
	}
	lift()
	defer b.release()
	b.from = q.From
	// Reading the body may have taken a long time, so look the tenant up again in the newest
	// cluster state.
	if v, t, err = i.lookupTenant(r.Context(), tenant); err != nil {
		return 0, "", err
	}
	q.Series, q.Samples = max(len(b.wire.Series), b.wire.Received), b.wire.Samples+b.wire.Refused.Total()
	i.Account.Described(b.wire)
	if alone := len(b.wire.Series)+b.wire.Refused.Total() == 0; alone && len(b.wire.Descriptions.Series) > 0 && !t.IsNew() {
		status, text = answerToMetadata(i.storeMetadata(r.Context(), tenant, b))
		if status == http.StatusNoContent && m.protocol == remoteWrite2 { // a request without samples may still have refused exemplars to report
			status, text = i.refuseAll(account.Source{}, t, b.wire).AnswerV2()
		}
		return status, text, nil
	}
	out, err := i.writeBatch(r.Context(), tenant, routingView{v, t}, b, maybeRepeated(r.Header))
	if err != nil {
		return 0, "", err
	}
	i.storeMetadata(r.Context(), tenant, b) // a failure to store metadata does not change the response
	q.Result, q.Known = out, i.fence.Latest().Knows(tenant)
	q.Throttled = out.IsThrottled()
	if out.RetryAfter != "" {
		w.Header().Set("Retry-After", out.RetryAfter)
	}
	status, text = out.Answer()
	if m.protocol == remoteWrite2 {
		status, text = out.AnswerV2()
	}
	if m.otlp != nil {
		m.otlp.recordWarnings(i.Account, q)
		status, text = m.otlp.answer(out, status, text)
	}
	return status, text, nil
}

// maybeRepeated reports whether a request may be a retry, whose samples may be stored already.
// Prometheus numbers its attempts in a header; other senders, such as vmagent and the OpenTelemetry
// Collector, do not mark retries.
func maybeRepeated(h http.Header) bool {
	attempt, _ := strconv.Atoi(h.Get("Retry-Attempt"))
	return attempt > 0 || !strings.HasPrefix(h.Get("User-Agent"), "Prometheus/")
}

// writeBatch writes a batch and records the result in the Account. An error applies to the whole
// request, and means that nothing was stored.
func (i *Ingester) writeBatch(ctx context.Context, tenant string, by routingView, b *batch, repeat bool) (out *account.Result, err error) {
	defer func() { i.Account.Read(b.wire, out, statusOf(err)) }()
	if b.relabel || by.view.Relabels(by.tenant) {
		return i.writeRelabeled(ctx, tenant, by, b, repeat)
	}
	if by.tenant.IsNew() {
		if len(b.wire.Series) == 0 {
			return i.refuseAll(account.Source{}, by.tenant, b.wire), nil
		}
		if by.view, by.tenant, err = i.ensureTenant(ctx, tenant); err != nil {
			return nil, err
		}
	}
	if out, err = i.write(ctx, tenant, by, b, repeat); err == nil && !out.OnlyWaits() {
		i.Account.Write(account.Source{Tenant: tenant, From: b.from}, out)
	}
	return out, err
}

// write sends the samples of a batch that need storing to their replicas. An error means that the
// tenant has exceeded its sample rate limit and that nothing was stored.
func (i *Ingester) write(ctx context.Context, tenant string, by routingView, b *batch, repeat bool) (*account.Result, error) {
	req := quorum.Request{ID: tenant, Tenant: by.tenant, View: by.view, Batch: b.wire, Frames: b.frames, MayBeStored: repeat, Bound: !b.bound.IsEmpty()}
	verdict := i.standbys.Apply(ctx, req)
	if err := i.charge(ctx, tenant, by.tenant, b.wire); err != nil {
		return nil, err
	}
	req.Senders, req.Deferred = verdict.Senders, i.acceptLate(ctx, b.wire.Oldest)
	if b.former != nil && req.Deferred == nil {
		req.Active = i.endFormer(ctx, req, b.former)
	}
	r := i.writer.Write(ctx, req)
	if r.OverSeriesLimit > 0 {
		i.Rates.Refund(tenant, by.tenant.Incarnation, r.OverSeriesLimit)
	}
	i.reportResult(tenant, b.wire.Newest, r)
	verdict.AddTo(r)
	return r, nil
}

// refuseAll records in the statistics a batch whose samples were all refused during decoding. The
// source's tenant is "" if the tenant does not exist. Such a batch does not create the tenant,
// which would count against the tenant limit.
func (i *Ingester) refuseAll(who account.Source, t view.Tenant, b *wire.Batch) *account.Result {
	r := account.OnArrival(b, t.TooOld(b))
	i.Account.Refuse(who, r.Refusals)
	return r
}

// countOverRate counts a request as rate limited if err is a rate limit error, and returns err. If
// the body was not read, it also counts the estimated number of samples.
func (i *Ingester) countOverRate(err error, read bool) error {
	if err == nil { // return early, because errors.As would allocate
		return nil
	}
	if over, ok := errors.AsType[*rate.Exceeded](err); ok {
		samples := over.Samples
		if read {
			samples = 0
		}
		i.Account.OverRate(over.Tenant, over.Limit, samples)
	}
	return err
}

// charge charges the samples of a batch against the tenant's rate limit.
func (i *Ingester) charge(ctx context.Context, tenant string, t view.Tenant, b *wire.Batch) error {
	return i.countOverRate(i.Rates.Charge(ctx, tenant, t, b.Samples+b.Refused.Total()), true)
}
