package remote

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// get sends a call, and decodes the data of its response. It returns the response's header. With an IncompleteError, it
// also decodes the available data.
func (c *Client) get(ctx context.Context, one call, data any) (header http.Header, _ error) {
	response := struct {
		Data     any
		Warnings []string
	}{Data: data}
	one.query.Set("partial_response", "true")
	one.tolerant = true
	one.consume = func(h http.Header, body io.Reader) error {
		header = h
		return json.NewDecoder(io.LimitReader(body, maxJSONBytes)).Decode(&response)
	}
	err := c.do(ctx, one)
	if incomplete, ok := errors.AsType[*IncompleteError](err); ok && len(response.Warnings) > 0 {
		incomplete.Reason = response.Warnings[len(response.Warnings)-1]
	}
	return header, err
}

// selecting returns a call with the parameters that select series in an inclusive time range.
func selecting(path string, mint, maxt int64, selectors ...[]*labels.Matcher) call {
	seconds := func(ms int64) []string { return []string{strconv.FormatFloat(float64(ms)/1000, 'f', 3, 64)} }
	one := call{path: path, mint: mint, maxt: maxt, query: url.Values{"start": seconds(mint), "end": seconds(maxt)}}
	for _, selector := range selectors {
		var texts []string
		for _, m := range orAll(selector) {
			texts = append(texts, m.String())
		}
		one.query.Add("match[]", "{"+strings.Join(texts, ",")+"}")
	}
	return one
}

// lookup returns up to limit values of a label in the selected series, or their label names if name is "". The strings may
// also come from series of neighboring times. With an IncompleteError, it returns the strings that are available.
func (c *Client) lookup(ctx context.Context, name string, selector []*labels.Matcher, mint, maxt int64, limit int) (found []string, _ error) {
	one := selecting("/api/v1/labels", mint, maxt, selector)
	if name != "" {
		one.path = "/api/v1/label/" + url.PathEscape(model.EscapeName(name, model.ValueEncodingEscaping)) + "/values"
	}
	one.query.Set("limit", strconv.Itoa(limit))
	_, err := c.get(ctx, one, &found)
	return found, err
}

// MayHaveSeries reports whether a selector may match a series in an inclusive time range. The error is an IncompleteError
// only if it has found none.
func (c *Client) MayHaveSeries(ctx context.Context, selector []*labels.Matcher, mint, maxt int64) (bool, error) {
	one := selecting("/api/v1/series", mint, maxt, selector)
	one.query.Set("limit", "1")
	var found []json.RawMessage
	_, err := c.get(ctx, one, &found)
	if len(found) > 0 || errors.Is(err, errTooLarge) {
		return true, nil
	}
	return false, err
}

// orAll returns the selector or, if that is empty, a selector of all series. Imported series may lack a metric name.
func orAll(selector []*labels.Matcher) []*labels.Matcher {
	if len(selector) > 0 {
		return selector
	}
	return []*labels.Matcher{labels.MustNewMatcher(labels.MatchRegexp, model.MetricNameLabel, ".*")}
}
