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

// renderBytes is how much JSON of an answer is in memory.
const renderBytes = 32 << 10

// writeAnswer sends a successful answer, series by series. If the client leaves, is too slow,
// or the request times out, the connection is closed, because the status was sent already. It
// returns an error if it has sent nothing.
func (a *API) writeAnswer(ctx context.Context, w http.ResponseWriter, out *answer) error {
	if ctx.Err() != nil {
		w.Header().Del("Muster-Complete")
		return fmt.Errorf("send the answer: %w", context.Cause(ctx))
	}
	if deadline, ok := ctx.Deadline(); ok {
		// Some connections have no deadlines. They end when the client leaves.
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
	w.Header().Set("Content-Type", "application/json")
	r := answerWriter{ctx: ctx, to: bufio.NewWriterSize(w, renderBytes), values: newValueWriter()}
	r.values.spill = r.bytes
	r.answer(out)
	if r.err == nil {
		r.err = r.to.Flush()
	}
	if r.err != nil {
		a.log.Debug("sending an answer failed", "err", r.err)
		panic(http.ErrAbortHandler)
	}
	return nil
}

// answerWriter writes JSON until an error, which it keeps.
type answerWriter struct {
	ctx    context.Context // of the request, which the writer does not outlive
	to     *bufio.Writer
	values valueWriter
	err    error
}

func (r *answerWriter) answer(out *answer) {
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

// value writes long lists element by element.
func (r *answerWriter) value(v any) {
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

func list[T any](r *answerWriter, all []T) {
	r.text("[")
	for i := range all {
		if i > 0 {
			r.text(",")
		}
		if r.json(all[i]); r.err != nil {
			return
		}
	}
	r.text("]")
}

func (r *answerWriter) json(v any) {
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
		r.err = fmt.Errorf("encode the answer: %w", err)
		return
	}
	r.bytes(b)
}

func (r *answerWriter) bytes(b []byte) {
	if r.err == nil {
		_, r.err = r.to.Write(b)
	}
}

func (r *answerWriter) text(s string) {
	if r.err == nil {
		_, r.err = r.to.WriteString(s)
	}
}
