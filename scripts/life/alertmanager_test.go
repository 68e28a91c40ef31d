package life

import (
	"encoding/json"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/network"
	"github.com/muster-metrics/muster/cluster/ruler/notify"
)

// notification is an alert in Alertmanager's API.
type notification struct {
	Labels map[string]string
	EndsAt time.Time
}

// startAlertmanager runs a mock Alertmanager until the test ends. Partitions do not affect it.
func (c *cluster) startAlertmanager() {
	address := c.Host(251) + ":9093"
	c.t.Cleanup(c.serveAlerts(address, c.receiveAlerts))
	urls := []string{"http://" + address}
	if c.spareAlertmanager {
		c.startSpareAlertmanager()
		c.t.Cleanup(func() { c.stopSpareAlertmanager() })
		urls = append(urls, "http://"+c.spareAlertmanagerAddress())
	}
	var err error
	c.alertmanagers, err = notify.FromURLs(urls...)
	require.NoError(c.t, err)
}

func (c *cluster) spareAlertmanagerAddress() string { return c.Host(251) + ":9094" }

// startSpareAlertmanager runs a second replica, which only counts the alerts.
func (c *cluster) startSpareAlertmanager() {
	c.stopSpareAlertmanager = c.serveAlerts(c.spareAlertmanagerAddress(), func(_ http.ResponseWriter, request *http.Request) {
		var alerts []notification
		if json.NewDecoder(request.Body).Decode(&alerts) == nil {
			c.spareAlerts.Add(int64(len(alerts)))
		}
	})
}

// restartAlertmanager stops the second replica for longer than MusterNotificationsFail waits.
func (x *chaos) restartAlertmanager() {
	down := 18*time.Minute + x.upTo(x.longest)
	x.note("one of two Alertmanagers is stopped for %v", down.Round(time.Second))
	x.stopSpareAlertmanager()
	x.sleep(down)
	before := x.spareAlerts.Load()
	x.startSpareAlertmanager()
	x.await("the restarted Alertmanager gets alerts", 5*time.Minute, func() error {
		if x.spareAlerts.Load() == before {
			return errors.New("it has got none")
		}
		return nil
	})
}

func (c *cluster) serveAlerts(address string, receive http.HandlerFunc) (stop func()) {
	l, err := network.Listen(c.t.Context(), "tcp", address)
	require.NoError(c.t, err)
	routes := http.NewServeMux()
	routes.HandleFunc("POST /api/v2/alerts", receive)
	server := &http.Server{Handler: routes, ReadHeaderTimeout: time.Minute}
	var running sync.WaitGroup
	running.Go(func() { _ = server.Serve(l) })
	return func() {
		_ = server.Close()
		running.Wait()
	}
}

func (c *cluster) receiveAlerts(response http.ResponseWriter, request *http.Request) {
	var alerts []notification
	if err := json.NewDecoder(request.Body).Decode(&alerts); err != nil { // The sender may have been killed.
		http.Error(response, err.Error(), http.StatusBadRequest)
		return
	}
	for _, a := range alerts {
		var w *ruleWatch
		c.locked(func() { w = c.watches[a.Labels["watch"]] })
		if w == nil || a.Labels["tenant_id"] != w.tenant || a.Labels["alertname"] != "Firing" {
			c.fail("Alertmanager received the unexpected alert %v", a.Labels)
			return
		}
		if err := w.receive(a); err != nil {
			c.fail("%v", err)
		}
	}
}

// receive updates the alert as Alertmanager does: a resolved notification ends it, and others can only prolong it.
func (w *ruleWatch) receive(a notification) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if err := w.expire(now); err != nil {
		return err
	}
	switch {
	case !a.EndsAt.After(now):
		return w.resolve(now, "was resolved by a notification")
	case a.EndsAt.After(w.firesUntil):
		w.firesUntil = a.EndsAt
	}
	return nil
}

// expire resolves the alert if its endsAt has passed. The caller holds mu.
func (w *ruleWatch) expire(now time.Time) error {
	if w.firesUntil.After(now) {
		return nil
	}
	return w.resolve(w.firesUntil, "expired in Alertmanager")
}

// resolve ends the alert if it is firing, and returns an error if that has no excuse. The caller holds mu.
func (w *ruleWatch) resolve(at time.Time, how string) error {
	if w.firesUntil.IsZero() {
		return nil
	}
	w.firesUntil = time.Time{}
	w.resolutions++
	if w.mayResolve(at) {
		return nil
	}
	return w.errorf("the alert %s on %s", how, age(at))
}

// checkFiring returns an error if the alert is not firing, and that has no excuse.
func (w *ruleWatch) checkFiring() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if err := w.expire(now); err != nil {
		return err
	}
	if w.firesUntil.IsZero() && !w.isDisturbed(now) {
		return w.errorf("Alertmanager has no firing alert")
	}
	return nil
}
