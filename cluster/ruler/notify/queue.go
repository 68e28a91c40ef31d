package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery/targetgroup"
	"github.com/prometheus/prometheus/notifier"
)

const (
	maxQueuedAlerts  = 10_000
	maxQueuedBytes   = 32 << 20
	maxResponseBytes = 64 << 10
	// overflowReportedFor outlasts the ruler's resend period, so that a recurring overflow is reported continuously.
	overflowReportedFor = 3 * time.Minute
)

// A queue sends one tenant's alerts to one Alertmanager. It admits the alerts itself, because a notifier.Manager
// neither limits their size nor returns errors. Notifier.mu guards its fields.
type queue struct {
	*Notifier
	route
	manager *notifier.Manager // nil before the first alert
	sizes   []int             // sizes of the alerts that are waiting or being sent, oldest first
	bytes   int               // sum of sizes
	usedAt  time.Time

	delivered                  bool // whether any request has succeeded
	problem                    string
	failingSince, overflowedAt time.Time
}

// start returns when the queue's manager accepts alerts.
func (q *queue) start() error {
	cfg := config.DefaultAlertmanagerConfig
	cfg.Timeout = q.target.timeout
	configs := config.AlertmanagerConfigs{&cfg}
	m := notifier.NewManager(&notifier.Options{QueueCapacity: maxQueuedAlerts, Do: q.do}, model.UTF8Validation, nil)
	if err := m.ApplyConfig(&config.Config{AlertingConfig: config.AlertingConfig{AlertmanagerConfigs: configs}}); err != nil {
		return err
	}
	updates := make(chan map[string][]*targetgroup.Group)
	q.managers.Go(func() { m.Run(updates) })
	for id := range configs.ToMap() {
		updates <- map[string][]*targetgroup.Group{id: staticTarget(q.target.url.Host)}
	}
	updates <- nil // received only after the manager has applied the target
	q.manager = m
	return nil
}

func (q *queue) add(alerts []*notifier.Alert) {
	if q.manager == nil {
		if err := q.start(); err != nil {
			q.fail(len(alerts), err)
			return
		}
	}
	var admitted []*notifier.Alert
	for _, a := range alerts {
		size := int(a.Labels.ByteSize()+a.Annotations.ByteSize()) + len(a.GeneratorURL)
		if len(q.sizes) < maxQueuedAlerts && q.bytes+size <= maxQueuedBytes {
			admitted = append(admitted, a)
			q.sizes = append(q.sizes, size)
			q.bytes += size
		}
	}
	if dropped := len(alerts) - len(admitted); dropped > 0 {
		q.overflowedAt = time.Now()
		q.fail(dropped, fmt.Errorf("the queue for %s is full (%d alerts or %d MiB): check the Alertmanager, or fire fewer alerts", q.target, maxQueuedAlerts, maxQueuedBytes>>20))
	}
	q.pending.Add(len(admitted))
	q.manager.Send(admitted...)
}

// do sends the manager's request with the target's URL and client, and records the outcome.
func (q *queue) do(ctx context.Context, _ *http.Client, req *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, err
	}
	var alerts []struct{}
	if err := json.Unmarshal(body, &alerts); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	detach := context.AfterFunc(q.requests, cancel)
	defer detach()
	q.finish(len(alerts), q.target.post(ctx, req.Header, body))
	return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
}

func (t *Target) post(ctx context.Context, header http.Header, body []byte) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, t.String(), bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header = header
	resp, err := t.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, _ = io.CopyN(io.Discard, resp.Body, maxResponseBytes) // keeps the connection usable
	switch {
	case resp.StatusCode/100 != 2:
		return fmt.Errorf("%s responded with %d %s", t, resp.StatusCode, http.StatusText(resp.StatusCode))
	case resp.Request.Method != http.MethodPost:
		return fmt.Errorf("%s responded with a redirect that discards the alerts: check the URL and the credentials", t)
	}
	return nil
}

// finish removes the oldest alerts after their request.
func (q *queue) finish(alerts int, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	defer q.pending.Add(-alerts)
	for _, size := range q.sizes[:alerts] {
		q.bytes -= size
	}
	q.sizes = q.sizes[alerts:]
	if err != nil {
		q.fail(alerts, err)
		return
	}
	q.sent.Add(float64(alerts))
	q.delivered = true
	if q.problem != "" && time.Since(q.overflowedAt) >= overflowReportedFor {
		q.problem = ""
		q.cfg.Log.Info("alert delivery recovered", "tenant", q.tenant, "alertmanager", q.target.String())
	}
}

func (q *queue) fail(alerts int, err error) {
	q.failed.Add(float64(alerts))
	problem, _, _ := strings.Cut(redact(err), "\n") // further lines can quote the response of an OAuth server
	problem = strings.ToValidUTF8(fmt.Sprintf("%.400s", problem), "?")
	if q.problem == "" {
		q.failingSince = time.Now()
		q.cfg.Log.Warn("alert delivery failed", "tenant", q.tenant, "err", problem)
	}
	q.problem = problem
}
