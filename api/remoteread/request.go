package remoteread

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/golang/snappy"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"

	"github.com/muster-metrics/muster/tsdb/budget"
)

const (
	// maxRequestBytes limits a request body, both compressed and decompressed.
	maxRequestBytes = 1 << 20
	// maxQueries limits the queries in one request. Prometheus sends one.
	maxQueries = 1000
	// decodedCost is the highest memory use per byte of a decompressed request: an empty query or
	// matcher has two bytes, and becomes a struct and a pointer.
	decodedCost = 64
	// freeBytes is the size up to which a decompressed request needs less memory than its connection,
	// and is not charged.
	freeBytes = 512
)

var (
	// ErrRequestTooLarge is returned for a request body that exceeds the size limit.
	ErrRequestTooLarge = fmt.Errorf("the request is larger than %d MiB: send fewer queries or shorter matchers", maxRequestBytes>>20)
	// ErrEncoding is returned for a request body that is not compressed with Snappy.
	ErrEncoding = errors.New("unsupported Content-Encoding")
)

// MatchTypes maps the protocol's matcher types to Prometheus' types.
var MatchTypes = map[prompb.LabelMatcher_Type]labels.MatchType{
	prompb.LabelMatcher_EQ:  labels.MatchEqual,
	prompb.LabelMatcher_NEQ: labels.MatchNotEqual,
	prompb.LabelMatcher_RE:  labels.MatchRegexp,
	prompb.LabelMatcher_NRE: labels.MatchNotRegexp,
}

// Request is a decoded remote read request. It has at least one query.
type Request struct {
	Queries []Query
	// Streamed is true if the client prefers a stream of chunks to raw samples.
	Streamed bool
}

// Query selects series and a time range.
type Query struct {
	// Start and End are the inclusive time range in Unix milliseconds, narrowed by the client's hints.
	// The range is empty if End is before Start.
	Start, End int64
	// Matchers is not empty, and contains only types in MatchTypes. Regular expressions are not
	// validated yet.
	Matchers []*prompb.LabelMatcher
	// LabelsOnly is true if the client lists series and needs no samples.
	LabelsOnly bool
}

// Selector returns the query's matchers in PromQL syntax.
func (q Query) Selector() string {
	parts := make([]string, len(q.Matchers))
	for i, m := range q.Matchers {
		parts[i] = m.Name + MatchTypes[m.Type].String() + strconv.Quote(m.Value)
	}
	return "{" + strings.Join(parts, ",") + "}"
}

// Decode reads and validates a request, and charges its memory to account, which may be nil.
func Decode(r *http.Request, account *budget.Account) (*Request, error) {
	before := account.Charged()
	raw, err := decompress(r, account)
	if err != nil {
		return nil, err
	}
	var in prompb.ReadRequest
	if err := in.Unmarshal(raw); err != nil {
		return nil, fmt.Errorf("the body is not a remote read request (prometheus.ReadRequest): %w", err)
	}
	if n := len(in.Queries); n == 0 || n > maxQueries {
		return nil, fmt.Errorf("the request has %d queries: send between 1 and %d", n, maxQueries)
	}
	out := &Request{Queries: make([]Query, len(in.Queries))}
	if out.Streamed, err = prefersStream(in.AcceptedResponseTypes); err != nil {
		return nil, err
	}
	kept := 3 * int64(len(raw)) // the matchers' text, and its copies in the list of running queries
	for i, q := range in.Queries {
		if out.Queries[i], err = queryOf(q); err != nil {
			return nil, fmt.Errorf("query %d: %w", i+1, err)
		}
		kept += int64(1+len(q.Matchers)) * 2 * decodedCost
	}
	account.Refund(max(account.Charged()-before-kept, 0))
	return out, nil
}

// decompress returns the decompressed request body, and reserves the memory to unmarshal it.
func decompress(r *http.Request, account *budget.Account) ([]byte, error) {
	if encoding := r.Header.Get("Content-Encoding"); encoding != "" && !strings.EqualFold(encoding, "snappy") {
		return nil, fmt.Errorf("%w %.40q: compress the request with snappy", ErrEncoding, encoding)
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, maxRequestBytes+1))
	if err != nil {
		return nil, fmt.Errorf("read the request: %w", err)
	}
	size, _ := snappy.DecodedLen(body) // ignore the error: Decode returns it too
	if max(len(body), size) > maxRequestBytes {
		return nil, ErrRequestTooLarge
	}
	if size > freeBytes {
		if err := account.Charge(int64(size) * decodedCost); err != nil {
			return nil, err
		}
	}
	raw, err := snappy.Decode(nil, body)
	if err != nil {
		return nil, fmt.Errorf("the body is not a remote read request in Snappy's block format: %w", err)
	}
	return raw, nil
}

// prefersStream reports whether the first supported response type is the stream of chunks. A
// request that lists no types gets samples.
func prefersStream(accepted []prompb.ReadRequest_ResponseType) (bool, error) {
	if len(accepted) == 0 {
		return false, nil
	}
	i := slices.IndexFunc(accepted, func(t prompb.ReadRequest_ResponseType) bool {
		return t == prompb.ReadRequest_SAMPLES || t == prompb.ReadRequest_STREAMED_XOR_CHUNKS
	})
	if i < 0 {
		return false, errors.New("no accepted response type is supported: accept SAMPLES or STREAMED_XOR_CHUNKS")
	}
	return accepted[i] == prompb.ReadRequest_STREAMED_XOR_CHUNKS, nil
}

func queryOf(in *prompb.Query) (Query, error) {
	q := Query{Start: in.StartTimestampMs, End: in.EndTimestampMs, Matchers: in.Matchers}
	if q.End < q.Start {
		return Query{}, fmt.Errorf("end_timestamp_ms %d is before start_timestamp_ms %d", q.End, q.Start)
	}
	if len(q.Matchers) == 0 {
		return Query{}, errors.New(`no matchers: select all series with {__name__=~".+"}`)
	}
	for _, m := range q.Matchers {
		if _, ok := MatchTypes[m.Type]; !ok {
			return Query{}, fmt.Errorf("matcher for label %.100q: unknown type %d", m.Name, m.Type)
		}
	}
	// Prometheus sends the range of the whole expression as the query's range, and the range of one
	// selector as hints. A hint of 0 is not set.
	if start := in.Hints.GetStartMs(); start != 0 {
		q.Start = max(q.Start, start)
	}
	if end := in.Hints.GetEndMs(); end != 0 {
		q.End = min(q.End, end)
	}
	q.LabelsOnly = in.Hints.GetFunc() == "series"
	return q, nil
}
