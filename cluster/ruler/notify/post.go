package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/version"
	"github.com/prometheus/prometheus/notifier"

	"github.com/muster-metrics/muster/cluster/redact"
)

const maxResponseBytes = 64 << 10

// A refusalError is an HTTP response that does not accept the alerts.
type refusalError struct {
	status int
	text   string
}

func (e refusalError) Error() string { return e.text }

// statusOf returns the HTTP status of a refusal, or 0.
func statusOf(err error) int {
	if refusal, ok := errors.AsType[refusalError](err); ok {
		return refusal.status
	}
	return 0
}

// isInvalid reports whether a request was refused for its content, so that a retry would fail too.
func isInvalid(err error) bool {
	return slices.Contains([]int{http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity}, statusOf(err))
}

// describe returns an error's text for the log and for heartbeats.
func describe(err error) string {
	text := err.Error()
	if statusOf(err) == 0 {
		text, _, _ = strings.Cut(text, "\n") // further lines can quote the response of an OAuth server
	}
	return strings.ToValidUTF8(fmt.Sprintf("%.400s", text), "?")
}

// post sends alerts that have been relabelled. Without alerts, it is a probe.
func (t *Target) post(ctx context.Context, alerts []*notifier.Alert) error {
	list := make([]notifier.Alert, len(alerts))
	for i, a := range alerts {
		list[i] = *a
		list[i].StartsAt = a.StartsAt.UTC().Truncate(time.Millisecond) // the precision that Prometheus sends
		list[i].EndsAt = a.EndsAt.UTC().Truncate(time.Millisecond)
	}
	body, err := json.Marshal(list)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, time.Duration(t.timeout))
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, t.String(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", version.PrometheusUserAgent())
	resp, err := t.client.Do(req)
	if err != nil {
		return fmt.Errorf("cannot reach the Alertmanager: %w", t.secrets.Error(err))
	}
	defer resp.Body.Close()
	content, _ := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes)) // the status alone decides
	switch {
	case resp.StatusCode/100 != 2:
		secrets := slices.Concat(t.secrets, redact.InHeader(resp.Request.Header))
		text := fmt.Sprintf("%s refused the request with %d %s: %s", t, resp.StatusCode, http.StatusText(resp.StatusCode), reason(content, secrets))
		return refusalError{resp.StatusCode, strings.TrimSuffix(text, ": ")}
	case resp.Request.Method != http.MethodPost:
		return refusalError{http.StatusFound, fmt.Sprintf("%s responded with a redirect that discards the alerts: check the URL and the credentials", t)}
	}
	return nil
}

// reason returns the start of a response as one line. It hides the secrets, which a proxy may repeat.
func reason(content []byte, secrets redact.Secrets) string {
	var text string
	if json.Unmarshal(content, &text) != nil { // Alertmanager's reasons are JSON strings
		text = string(content)
	}
	text = secrets.Text(text)
	return fmt.Sprintf("%.250s", strings.Join(strings.Fields(text), " "))
}
