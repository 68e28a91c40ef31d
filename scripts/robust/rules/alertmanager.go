package rules

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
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

// alertmanagerConfig reports each change of an alert to a webhook within a second, and nothing else.
const alertmanagerConfig = `route: {receiver: hook, group_by: ['...'], group_wait: 0s, group_interval: 1s, repeat_interval: 24h}
receivers: [{name: hook, webhook_configs: [{url: %q, send_resolved: true}]}]
`

// alertmanager is an Alertmanager process, and the webhook that it notifies.
type alertmanager struct {
	address, url string
	process      *exec.Cmd
	webhook      *httptest.Server

	mu       sync.Mutex
	received map[notification]time.Time
}

type notification struct{ status, group, alert string }

// startAlertmanager starts an Alertmanager on the loopback interface, without clustering.
func startAlertmanager(ctx context.Context, dir string) (*alertmanager, error) {
	binary, err := exec.LookPath("alertmanager")
	if err != nil {
		binary, err = exec.LookPath("prometheus-alertmanager")
	}
	if err != nil {
		return nil, errors.New("neither alertmanager nor prometheus-alertmanager is on the PATH: install one, on Debian with `apt-get install prometheus-alertmanager`")
	}
	free, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	a := &alertmanager{address: free.Addr().String(), url: "http://" + free.Addr().String(), received: map[notification]time.Time{}}
	a.webhook = httptest.NewServer(http.HandlerFunc(a.receive))
	free.Close()
	dir = filepath.Join(dir, "alertmanager")
	config := filepath.Join(dir, "config.yml")
	a.process = exec.CommandContext(ctx, binary, "--config.file="+config, "--storage.path="+dir,
		"--web.listen-address="+a.address, "--cluster.listen-address=", "--log.level=error")
	a.process.Stderr = os.Stderr
	if err := a.start(ctx, config); err != nil {
		a.stop()
		return nil, fmt.Errorf("start %s: %w", binary, err)
	}
	return a, nil
}

func (a *alertmanager) start(ctx context.Context, config string) error {
	if err := os.MkdirAll(filepath.Dir(config), 0o700); err != nil {
		return err
	}
	if err := os.WriteFile(config, fmt.Appendf(nil, alertmanagerConfig, a.webhook.URL), 0o600); err != nil {
		return err
	}
	if err := a.process.Start(); err != nil {
		return err
	}
	return fleet.AwaitWithin(ctx, time.Minute, 100*time.Millisecond, a.endpoint().AwaitReady)
}

// endpoint returns a client for /-/ready and /metrics, which Alertmanager serves like a node.
func (a *alertmanager) endpoint() *fleet.Node {
	return &fleet.Node{Name: "Alertmanager", HTTP: a.address}
}

func (a *alertmanager) stop() {
	if a.process.Process != nil {
		_ = a.process.Process.Kill()
		_ = a.process.Wait()
	}
	a.webhook.Close()
}

func (a *alertmanager) receive(w http.ResponseWriter, req *http.Request) {
	var message struct {
		Status       string
		CommonLabels struct{ Group, Alertname string }
	}
	if err := json.NewDecoder(req.Body).Decode(&message); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.received[notification{message.Status, message.CommonLabels.Group, message.CommonLabels.Alertname}] = time.Now()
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
