package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"

	"github.com/klauspost/compress/snappy"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/prompb"
)

const (
	// minEfficientMs is the time below which a request is split by other labels than the metric name, because short
	// ranges make short chunks.
	minEfficientMs = 60 * 60 * 1000
	// minSkippedMs is the time below which an incomplete range is not narrowed down.
	minSkippedMs = 30 * 60 * 1000
	// maxSplitValues limits the label values from which a split is chosen.
	maxSplitValues = 10_000
)

// A Reader reads the series of one selector. It remembers how it had to split earlier reads. It is not safe for
// concurrent use.
type Reader struct {
	client *Client
	// parts divide all possible series of the selector, including those that appear later.
	parts []part
	// Skip, if set, is called for each incomplete time range instead of failing the read. The samples that are
	// available are still read.
	Skip func(*IncompleteError)
	// Stamp, if set, must cover the times that are read. Its digest is cleared unless every response confirms it.
	Stamp *Stamp
}

type part struct {
	matchers []*labels.Matcher
	// lengthMs limits the time of one request, unless it is 0.
	lengthMs int64
}

// NewReader returns a Reader for a selector.
func (c *Client) NewReader(selector []*labels.Matcher) *Reader {
	return &Reader{client: c, parts: []part{{matchers: orAll(selector)}}}
}

// Read adds the samples of an inclusive range of Unix milliseconds to a Spool.
func (r *Reader) Read(ctx context.Context, to *Spool, mint, maxt int64) error {
	for i := 0; i < len(r.parts); i++ {
		before := to.Mark()
		err := r.readPart(ctx, to, r.parts[i], mint, maxt)
		if errors.Is(err, errTooLarge) {
			to.Reset(before)
			err = r.split(ctx, i, mint, maxt, err)
			i--
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *Reader) readPart(ctx context.Context, to *Spool, p part, mint, maxt int64) error {
	for start := mint; start <= maxt; {
		end := maxt
		if p.lengthMs > 0 {
			end = min(end, start+p.lengthMs-1)
		}
		if err := r.readRange(ctx, to, p.matchers, start, end); err != nil {
			return err
		}
		start = end + 1
	}
	return nil
}

// readRange sends one request or, to narrow down an incomplete range, several.
func (r *Reader) readRange(ctx context.Context, to *Spool, matchers []*labels.Matcher, mint, maxt int64) error {
	query := &prompb.Query{StartTimestampMs: mint, EndTimestampMs: maxt}
	for _, m := range matchers {
		query.Matchers = append(query.Matchers, &prompb.LabelMatcher{Type: prompb.LabelMatcher_Type(m.Type), Name: m.Name, Value: m.Value})
	}
	request := prompb.ReadRequest{Queries: []*prompb.Query{query}, AcceptedResponseTypes: []prompb.ReadRequest_ResponseType{prompb.ReadRequest_STREAMED_XOR_CHUNKS}}
	body, err := request.Marshal()
	if err != nil {
		return err
	}
	before := to.Mark()
	one := call{path: "/api/v1/read", body: snappy.Encode(nil, body), mint: mint, maxt: maxt, tolerant: r.Skip != nil}
	if r.Stamp != nil && r.Stamp.Digest != "" {
		one.query = r.Stamp.query()
	}
	one.consume = func(h http.Header, response io.Reader) error {
		if r.Stamp != nil && h.Get(stampHeader) != r.Stamp.Digest {
			r.Stamp.Digest = ""
		}
		return to.add(response)
	}
	err = r.client.do(ctx, one)
	incomplete, ok := errors.AsType[*IncompleteError](err)
	switch {
	case !ok || r.Skip == nil:
		return err
	case maxt-mint < minSkippedMs:
		r.Skip(incomplete)
		return nil
	}
	to.Reset(before)
	middle := mint + (maxt-mint)/2
	if err := r.readRange(ctx, to, matchers, mint, middle); err != nil {
		return err
	}
	return r.readRange(ctx, to, matchers, middle+1, maxt)
}

// split divides the part at an index, whose request the node has refused.
func (r *Reader) split(ctx context.Context, i int, mint, maxt int64, refusal error) error {
	p := &r.parts[i]
	length := maxt - mint + 1
	if p.lengthMs > 0 {
		length = min(length, p.lengthMs)
	}
	names := []string{model.MetricNameLabel}
	if length <= minEfficientMs {
		others, err := r.values(ctx, "", p.matchers, mint, maxt)
		if err != nil {
			return err
		}
		names = append(names, others...)
	}
	for _, name := range names {
		values, err := r.values(ctx, name, p.matchers, mint, maxt)
		if err != nil {
			return err
		}
		if halves := p.divide(name, values); halves != nil {
			r.parts = slices.Replace(r.parts, i, i+1, halves...)
			return nil
		}
	}
	if length <= 1000 {
		return fmt.Errorf("the node refuses even one second of one series: %w", refusal)
	}
	p.lengthMs = (length + 1) / 2
	return nil
}

// values is like Client.lookup for choosing a split, for which any subset of the strings is enough.
func (r *Reader) values(ctx context.Context, name string, matchers []*labels.Matcher, mint, maxt int64) ([]string, error) {
	values, err := r.client.lookup(ctx, name, matchers, mint, maxt, maxSplitValues)
	if errors.Is(err, errTooLarge) || errors.As(err, new(*IncompleteError)) {
		err = nil
	}
	return values, err
}

// divide returns two parts that each have some of a label's values, or nil if there is only one value.
func (p part) divide(name string, values []string) []part {
	values = slices.DeleteFunc(values, func(value string) bool {
		return slices.ContainsFunc(p.matchers, func(m *labels.Matcher) bool { return m.Name == name && !m.Matches(value) })
	})
	if len(values) < 2 {
		return nil
	}
	slices.Sort(values)
	below, above := values[len(values)/2-1], values[len(values)/2]
	lower, err := labels.NewMatcher(labels.MatchRegexp, name, patternBefore(below, above))
	if err != nil || !lower.Matches(below) || lower.Matches(above) { // as for invalid UTF-8
		return nil
	}
	upper := labels.MustNewMatcher(labels.MatchNotRegexp, name, lower.Value)
	return []part{{append(slices.Clip(p.matchers), lower), p.lengthMs}, {append(slices.Clip(p.matchers), upper), p.lengthMs}}
}

// patternBefore returns a regular expression for the values that sort before the shortest prefix of above that below lacks.
// Unlike a list of values, it is short.
func patternBefore(below, above string) string {
	var pattern strings.Builder
	depth := 0
	for i, r := range above {
		fmt.Fprintf(&pattern, `(?:|[\x00-\x{%x}].*`, max(r-1, 0))
		depth++
		if !strings.HasPrefix(below, above[:i]+string(r)) {
			break
		}
		pattern.WriteString("|" + regexp.QuoteMeta(string(r)))
	}
	return pattern.String() + strings.Repeat(")", depth)
}
