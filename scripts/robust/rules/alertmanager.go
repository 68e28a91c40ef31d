package rules

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

const (
	firing   = "firing"
	resolved = "resolved"
)

// alertmanager records the notifications of an Alertmanager.
type alertmanager struct {
	*testbed.Alertmanager

	mu       sync.Mutex
	received map[notification]time.Time
}

type notification struct{ status, group, alert string }

func startAlertmanager(ctx context.Context, bed *testbed.Run) (a *alertmanager, err error) {
	a = &alertmanager{received: map[notification]time.Time{}}
	a.Alertmanager, err = bed.StartAlertmanager(ctx, a.receive)
	return a, err
}

// endpoint returns a client for /metrics, which Alertmanager serves like a node.
func (a *alertmanager) endpoint() *fleet.Node {
	return &fleet.Node{Name: "Alertmanager", HTTP: a.Address}
}

func (a *alertmanager) receive(status string, labels map[string]string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.received[notification{status, labels["group"], labels["alertname"]}] = time.Now()
}

// await waits until the webhook has received the status for the given alerts of all groups.
func (a *alertmanager) await(ctx context.Context, status string, alerts ...string) error {
	return fleet.AwaitWithin(ctx, waitTimeout, 200*time.Millisecond, func(context.Context) error {
		a.mu.Lock()
		defer a.mu.Unlock()
		for g := range groups {
			for _, alert := range alerts {
				if a.received[notification{status, groupName(g), alert}].IsZero() {
					return fmt.Errorf("alert %s of group %s was not reported as %s", alert, groupName(g), status)
				}
			}
		}
		return nil
	})
}

// check requires that no alert has resolved or fired too early. The webhook learns of expired alerts. Alertmanager's
// counters also show an alert that resolved and fired again between two notifications.
func (a *alertmanager) check(ctx context.Context, r *testbed.Run) error {
	counts := map[string]float64{}
	err := a.endpoint().Metrics(ctx, func(name string, value float64) {
		if rest, found := strings.CutPrefix(name, `alertmanager_alerts_received_total{status="`); found {
			status, _, _ := strings.Cut(rest, `"`)
			counts[status] += value
		}
	})
	if err != nil {
		return err
	}
	r.Require(counts[firing] > 0 && counts[resolved] == 0, "Alertmanager received %.0f firing and %.0f resolved alerts", counts[firing], counts[resolved])
	a.mu.Lock()
	defer a.mu.Unlock()
	for n, at := range a.received {
		if n.status != firing || n.alert == pendingAlert {
			r.Found("alert %s of group %s was reported as %s at %s", n.alert, n.group, n.status, at.UTC().Format(time.RFC3339))
		}
	}
	return nil
}
