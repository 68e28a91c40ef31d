// Package remote reads a tenant's raw samples through a node's query API, for commands that run on another machine.
//
// A read of any size stays within the node's query limits, because a refused request is split by label values or by
// time. The responses go to a temporary file, so the client needs memory only for the series' labels.
package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/api/cause"
)

// Client sends the queries of one tenant.
type Client struct {
	// Send sends a GET if the body is nil, and otherwise a POST.
	Send func(ctx context.Context, path string, query url.Values, body []byte) (*http.Response, error)
	// Refusal converts a response with an error status.
	Refusal func(status int, body []byte) error
}

// IncompleteError is the reason why a response may lack samples of an inclusive time range in Unix milliseconds.
type IncompleteError struct {
	StartMs, EndMs int64
	Reason         string
}

func (e *IncompleteError) Error() string {
	return fmt.Sprintf("the samples from %s to %s may be incomplete: %s", TimeText(e.StartMs), TimeText(e.EndMs+1), e.Reason)
}

// TimeText formats Unix milliseconds for messages.
func TimeText(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }

// errTooLarge indicates that a request exceeds a limit of the node.
var errTooLarge = errors.New("the request exceeds a query limit")

const (
	// attempts and firstBackoff let a read outlast the restart of a node, or a queue that is full for half a minute.
	attempts     = 7
	firstBackoff = 500 * time.Millisecond
	// requestTimeout ends a request to a node that hangs. The node's own query_timeout is usually shorter.
	requestTimeout = 10 * time.Minute
	// maxJSONBytes limits a lookup's response.
	maxJSONBytes = 64 << 20
)

// A call is one request about an inclusive time range.
type call struct {
	path       string
	query      url.Values
	body       []byte
	mint, maxt int64
	// tolerant is true if the caller handles an incomplete response, which is then consumed and not repeated.
	tolerant bool
	// consume reads a successful response. It must discard anything from an earlier attempt.
	consume func(io.Reader) error
}

// do sends a call, and repeats it while its failure may pass.
func (c *Client) do(ctx context.Context, one call) error {
	backoff := firstBackoff
	for attempt := 1; ; attempt++ {
		mayPass, err := c.attempt(ctx, one)
		if err == nil || !mayPass || attempt == attempts {
			return err
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(backoff):
		}
		backoff *= 2
	}
}

func (c *Client) attempt(ctx context.Context, one call) (mayPass bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := c.Send(ctx, one.path, one.query, one.body)
	if err != nil {
		return true, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return c.refused(resp, one)
	}
	var incomplete error
	if reason := incompleteReason(resp.Header); reason != "" {
		incomplete = &IncompleteError{one.mint, one.maxt, reason}
	}
	if incomplete != nil && !one.tolerant {
		return false, incomplete
	}
	if err := one.consume(resp.Body); err != nil {
		return !errors.Is(err, errSpool), err
	}
	return false, incomplete
}

func incompleteReason(h http.Header) string {
	causes, _ := cause.Read(h)
	switch {
	case causes.Has(cause.BucketUnread):
		return "the bucket has samples of these times, but the cluster does not read it: see the setting history"
	case h.Get("Muster-Complete") == "true":
		return ""
	case h.Get("Muster-Warning") != "":
		return strings.Join(h.Values("Muster-Warning"), "; ")
	}
	return "the node has not marked its response as complete: a query of these times shows the reason"
}

func (c *Client) refused(resp *http.Response, one call) (mayPass bool, _ error) {
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxJSONBytes)) // the status is enough
	var problem struct{ ErrorType, Error string }
	_ = json.Unmarshal(body, &problem) // a proxy may have responded
	switch status := resp.StatusCode; {
	case status == http.StatusUnprocessableEntity || status == http.StatusGatewayTimeout || problem.ErrorType == "timeout":
		return false, fmt.Errorf("%w: %w", errTooLarge, c.Refusal(status, body))
	case problem.ErrorType == "unavailable":
		return !one.tolerant, &IncompleteError{one.mint, one.maxt, problem.Error}
	default:
		return status == http.StatusTooManyRequests || status >= http.StatusInternalServerError, c.Refusal(status, body)
	}
}

// lookup returns up to limit values of a label in the selected series, or their label names if name is "". The strings may
// also come from series of neighboring times. With an IncompleteError, it returns the strings that are available.
func (c *Client) lookup(ctx context.Context, name string, selector []*labels.Matcher, mint, maxt int64, limit int) ([]string, error) {
	seconds := func(ms int64) []string { return []string{strconv.FormatFloat(float64(ms)/1000, 'f', 3, 64)} }
	texts := make([]string, len(selector))
	for i, m := range selector {
		texts[i] = m.String()
	}
	var response struct{ Data, Warnings []string }
	one := call{
		path: "/api/v1/labels", mint: mint, maxt: maxt, tolerant: true,
		query: url.Values{
			"match[]": {"{" + strings.Join(texts, ",") + "}"}, "start": seconds(mint), "end": seconds(maxt),
			"limit": {strconv.Itoa(limit)}, "partial_response": {"true"},
		},
		consume: func(body io.Reader) error {
			return json.NewDecoder(io.LimitReader(body, maxJSONBytes)).Decode(&response)
		},
	}
	if name != "" {
		one.path = "/api/v1/label/" + url.PathEscape(model.EscapeName(name, model.ValueEncodingEscaping)) + "/values"
	}
	err := c.do(ctx, one)
	if incomplete, ok := errors.AsType[*IncompleteError](err); ok && len(response.Warnings) > 0 {
		incomplete.Reason = response.Warnings[len(response.Warnings)-1]
	}
	return response.Data, err
}

// MayHaveSeries reports whether a selector may match a series in an inclusive time range. The error is an IncompleteError
// only if it has found none.
func (c *Client) MayHaveSeries(ctx context.Context, selector []*labels.Matcher, mint, maxt int64) (bool, error) {
	names, err := c.lookup(ctx, model.MetricNameLabel, withName(selector), mint, maxt, 1)
	if len(names) > 0 || errors.Is(err, errTooLarge) {
		return true, nil
	}
	return false, err
}

// withName adds a matcher that does not match the empty label set, unless the selector has one.
func withName(selector []*labels.Matcher) []*labels.Matcher {
	if slices.ContainsFunc(selector, func(m *labels.Matcher) bool { return !m.Matches("") }) {
		return selector
	}
	return append(slices.Clip(selector), labels.MustNewMatcher(labels.MatchNotEqual, model.MetricNameLabel, ""))
}
