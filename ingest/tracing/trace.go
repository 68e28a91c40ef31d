// Package tracing creates the trace spans of the write path.
//
// A trace follows a write from the request, which may carry the sender's trace context, through
// each replica's share of the write to that replica's storage:
//
//	receive ─┬─ share n1 ── store        (this node)
//	         ├─ share n2 ──⇒ store       (reported by n2)
//	         └─ share n3 ──⇒ store
//
// Without a tracer, no spans are created and nothing is allocated.
package tracing

import (
	"context"
	"net/http"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/proto/peerpb"
)

// w3c propagates the trace context in request headers and in shares.
var w3c propagation.TraceContext

// parentHeader is the W3C Trace Context header that identifies the parent span.
const parentHeader = "traceparent"

// Tracer traces writes. It does nothing if the embedded trace.Tracer is nil.
type Tracer struct{ trace.Tracer }

// Request starts the span of a request, within the sender's trace if there is one. Call the
// returned function with the status and body of the response to end the span.
func (t Tracer) Request(r *http.Request, tenant string) (_ *http.Request, end func(status int, a account.Request, message string)) {
	if t.Tracer == nil {
		return r, func(int, account.Request, string) {}
	}
	ctx := w3c.Extract(r.Context(), propagation.HeaderCarrier(r.Header))
	ctx, span := t.Start(ctx, "receive", trace.WithSpanKind(trace.SpanKindServer))
	return r.WithContext(ctx), func(status int, a account.Request, message string) {
		if span.IsRecording() {
			if a.Known {
				span.SetAttributes(attribute.String("tenant", tenant))
			}
			span.SetAttributes(attribute.Int("http.response.status_code", status), attribute.Int("bytes", a.Bytes),
				attribute.Int("series", a.Series), attribute.Int("samples", a.Samples))
			if status >= http.StatusBadRequest {
				span.SetStatus(codes.Error, message)
			}
		}
		span.End()
	}
}

// Share starts the span of sending a share, and stores its trace context in m for the replica.
func (t Tracer) Share(ctx context.Context, who string, m *peerpb.Share) (_ context.Context, end func(*peerpb.ShareResult, error)) {
	if t.Tracer == nil || !trace.SpanContextFromContext(ctx).IsSampled() {
		return ctx, nil
	}
	ctx, span := t.Start(ctx, "share "+who, trace.WithSpanKind(trace.SpanKindClient), trace.WithAttributes(
		attribute.String("node", who), attribute.Int("series", int(m.Series)), attribute.Int("samples", int(m.Samples)),
		attribute.Bool("repeat", m.Repeat)))
	carrier := propagation.MapCarrier{}
	w3c.Inject(ctx, carrier)
	m.Traceparent = carrier[parentHeader]
	return ctx, func(res *peerpb.ShareResult, err error) {
		finish(span, res, err)
	}
}

// Store starts the span of storing a share on this node.
func (t Tracer) Store(ctx context.Context, s *peerpb.Share) (_ context.Context, end func(*peerpb.ShareResult)) {
	if t.Tracer == nil || s.Traceparent == "" {
		return ctx, nil
	}
	ctx = w3c.Extract(ctx, propagation.MapCarrier{parentHeader: s.Traceparent})
	ctx, span := t.Start(ctx, "store", trace.WithSpanKind(trace.SpanKindServer), trace.WithAttributes(
		attribute.String("tenant", s.Tenant), attribute.Int("samples", int(s.Samples))))
	return ctx, func(res *peerpb.ShareResult) { finish(span, res, nil) }
}

// finish ends the span of a share with its result.
func finish(span trace.Span, res *peerpb.ShareResult, err error) {
	defer span.End()
	if !span.IsRecording() {
		return
	}
	if err != nil {
		span.SetStatus(codes.Error, err.Error())
		return
	}
	span.SetAttributes(attribute.String("outcome", res.Status.String()), attribute.Int("not_stored", len(res.Outcomes)))
	if res.Status != peerpb.Status_DONE {
		span.SetStatus(codes.Error, res.Detail)
	}
}
