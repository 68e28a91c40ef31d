package overlap

import (
	"context"
	"encoding/binary"
	"errors"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/golang/snappy"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/tsdb/chunks"
)

// ErrTooLarge indicates that a request for fewer series may succeed.
var ErrTooLarge = errors.New("too much data for one request")

// Tenant is the query API of the tenant that receives an import.
type Tenant interface {
	// Metrics returns at least the metric names that have samples in an inclusive time range.
	Metrics(ctx context.Context, mint, maxt int64) ([]string, error)
	// RemoteRead returns the response to a remote read request.
	RemoteRead(ctx context.Context, request []byte) ([]byte, error)
	// Unread is told why a block was not compared with the tenant.
	Unread(err error)
}

// tenantSource reads the tenant for one block. After a failure it has no series.
type tenantSource struct {
	api     Tenant
	metrics []string // sorted
}

func newTenantSource(ctx context.Context, api Tenant, within span) *tenantSource {
	metrics, err := api.Metrics(ctx, within.Mint, within.Maxt)
	slices.Sort(metrics)
	t := &tenantSource{api, metrics}
	t.giveUpAfter(err)
	return t
}

func (t *tenantSource) giveUpAfter(err error) {
	if err != nil {
		t.metrics = nil
		t.api.Unread(err)
	}
}

func (t *tenantSource) has(metric string) bool {
	_, found := slices.BinarySearch(t.metrics, metric)
	return found
}

func (t *tenantSource) read(ctx context.Context, selectors []selector, within span, visit visitor) error {
	request := prompb.ReadRequest{AcceptedResponseTypes: []prompb.ReadRequest_ResponseType{prompb.ReadRequest_STREAMED_XOR_CHUNKS}}
	var asked []int
	for i, s := range selectors {
		if slices.ContainsFunc(s[model.MetricNameLabel], t.has) {
			asked = append(asked, i)
			request.Queries = append(request.Queries, &prompb.Query{StartTimestampMs: within.Mint, EndTimestampMs: within.Maxt, Matchers: s.matchers()})
		}
	}
	if len(asked) == 0 {
		return nil
	}
	raw, err := request.Marshal()
	if err != nil {
		return err
	}
	body, err := t.api.RemoteRead(ctx, snappy.Encode(nil, raw))
	for err == nil && len(body) > 0 {
		body, err = readFrame(body, asked, visit)
	}
	return err
}

func (s selector) matchers() (all []*prompb.LabelMatcher) {
	for name, values := range s {
		m := &prompb.LabelMatcher{Name: name, Value: values[0]}
		if len(values) > 1 {
			quoted := make([]string, len(values))
			for i, v := range values {
				quoted[i] = regexp.QuoteMeta(v)
			}
			m.Type, m.Value = prompb.LabelMatcher_RE, strings.Join(quoted, "|")
		}
		if len(values) == 1 || utf8.ValidString(m.Value) {
			all = append(all, m)
		}
	}
	return all
}

var errBadFrame = errors.New("the response is not a remote read stream")

// readFrame visits the series of the first frame, and returns the other frames.
func readFrame(body []byte, asked []int, visit visitor) ([]byte, error) {
	const checksumBytes = 4
	size, n := binary.Uvarint(body)
	body = body[min(max(n, 0)+checksumBytes, len(body)):]
	if n <= 0 || size > uint64(len(body)) {
		return nil, errBadFrame
	}
	var frame prompb.ChunkedReadResponse
	err := frame.Unmarshal(body[:size])
	if err != nil || frame.QueryIndex < 0 || frame.QueryIndex >= int64(len(asked)) {
		return nil, errBadFrame
	}
	var builder labels.ScratchBuilder
	for _, series := range frame.ChunkedSeries {
		metas := make([]chunks.Meta, len(series.Chunks))
		for i, c := range series.Chunks {
			metas[i].Chunk, err = chunkenc.FromData(chunkenc.Encoding(c.Type), c.Data)
			if err != nil {
				return nil, err
			}
		}
		err = visit(asked[frame.QueryIndex], series.ToLabels(&builder, nil), metas)
		if err != nil {
			return nil, err
		}
	}
	return body[size:], nil
}
