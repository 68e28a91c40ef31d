package prom

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
)

// renderBytes is the size of the buffer in which a JSON response is rendered.
const renderBytes = 32 << 10

// writeResponse streams a successful response, series by series. If the client disconnects or is
// too slow, or the request times out, it aborts the connection, because the status code has already
// been sent. It returns an error only if nothing has been sent.
func (a *API) writeResponse(ctx context.Context, w http.ResponseWriter, out *response) error {
	if ctx.Err() != nil {
		w.Header().Del("Muster-Complete")
		return fmt.Errorf("send response: %w", context.Cause(ctx))
	}
	if deadline, ok := ctx.Deadline(); ok {
		// Some connections do not support deadlines. Their writes end when the client disconnects.
		c := http.NewResponseController(w)
		if c.SetWriteDeadline(deadline) == nil {
			expired := make(chan struct{})
			stop := context.AfterFunc(ctx, func() { defer close(expired); _ = c.SetWriteDeadline(time.Now()) })
			defer func() {
				if !stop() {
					<-expired
				}
				_ = c.SetWriteDeadline(time.Time{})
			}()
		}
	}
	if err := send(ctx, w, out); err != nil {
		a.log.Debug("failed to send query response", "err", err)
		panic(http.ErrAbortHandler)
	}
	return nil
}

// send writes the headers and the body of a successful response.
func send(ctx context.Context, w http.ResponseWriter, out *response) error {
	if body, ok := out.data.(encodedBody); ok {
		return sendEncoded(ctx, w, body, out)
	}
	w.Header().Set("Content-Type", "application/json")
	r := jsonWriter{ctx: ctx, to: bufio.NewWriterSize(w, renderBytes), values: newValueWriter()}
	r.values.spill = r.bytes
	r.response(out)
	if r.err == nil {
		r.err = r.to.Flush()
	}
	return r.err
}

// encodedBody is a response in another format than JSON.
type encodedBody interface {
	Send(ctx context.Context, w http.ResponseWriter) error
}

// sendEncoded sends warnings and infos as headers, because the body has no field for them.
func sendEncoded(ctx context.Context, w http.ResponseWriter, body encodedBody, out *response) error {
	for _, text := range out.warnings {
		w.Header().Add("Muster-Warning", truncateText(text, maxHeaderText))
	}
	for _, text := range out.infos {
		w.Header().Add("Muster-Info", truncateText(text, maxHeaderText))
	}
	return body.Send(ctx, w)
}

// maxHeaderText is the length in bytes at which a warning or an info is truncated. By default, nginx
// accepts only 4 KiB of response headers.
const maxHeaderText = 500

// jsonWriter writes a JSON response. After the first error it stops writing and keeps that error in
// err.
type jsonWriter struct {
	ctx    context.Context // request context, which outlives the writer
	to     *bufio.Writer
	values valueWriter
	err    error
}

func (r *jsonWriter) response(out *response) {
	r.text(`{"status":"success","data":`)
	switch d := out.data.(type) {
	case result:
		r.text(`{"resultType":"` + string(d.ResultType) + `","result":`)
		r.value(d.Result)
		if d.Stats != nil {
			r.text(`,"stats":`)
			r.json(d.Stats)
		}
		r.text("}")
	default:
		r.value(d)
	}
	if len(out.warnings) > 0 {
		r.text(`,"warnings":`)
		r.json(out.warnings)
	}
	if len(out.infos) > 0 {
		r.text(`,"infos":`)
		r.json(out.infos)
	}
	r.text("}")
}

// value writes a result. Lists, which can be long, are written element by element.
func (r *jsonWriter) value(v any) {
	switch v := v.(type) {
	case promql.Matrix:
		list(r, v)
	case promql.Vector:
		list(r, v)
	case []labels.Labels:
		list(r, v)
	case []string:
		list(r, v)
	case []*seriesObject:
		list(r, v)
	default:
		r.json(v)
	}
}

func list[T any](r *jsonWriter, all []T) {
	r.text("[")
	for i := range all {
		if i > 0 {
			r.text(",")
		}
		r.json(all[i])
		if r.err != nil {
			return
		}
	}
	r.text("]")
}

func (r *jsonWriter) json(v any) {
	if r.err == nil {
		r.err = r.ctx.Err()
	}
	if r.err != nil {
		return
	}
	b, known, err := r.values.encode(v)
	if !known {
		b, err = json.Marshal(v)
	}
	if err != nil {
		r.err = fmt.Errorf("encode response: %w", err)
		return
	}
	r.bytes(b)
}

func (r *jsonWriter) bytes(b []byte) {
	if r.err == nil {
		_, r.err = r.to.Write(b)
	}
}

func (r *jsonWriter) text(s string) {
	if r.err == nil {
		_, r.err = r.to.WriteString(s)
	}
}
