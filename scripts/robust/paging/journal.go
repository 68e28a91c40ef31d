package paging

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	firing   = "firing"
	resolved = "resolved"

	fromMuster     = "muster"
	fromPrometheus = "Prometheus"
	webhook        = "the Alertmanager"
)

// alert identifies an alert of muster or Prometheus.
type alert struct{ source, name, group, incident string }

func (a alert) String() string {
	return fmt.Sprintf("%s{%s %s} of %s", a.name, a.group, a.incident, a.source)
}

// alertsOf returns the named alerts of all groups.
func alertsOf(source, incident string, names ...string) (all []alert) {
	for g := range groups {
		for _, name := range names {
			all = append(all, alert{source, name, groupName(g), incident})
		}
	}
	return all
}

type event struct {
	alert  alert
	status string
	sender string // a node, or webhook
	at     time.Time
}

// journal records the Alertmanager's notifications, which include expired alerts. It also records the resolutions
// that nodes send, because the Alertmanager hides a resolution if the alert fires again at once.
type journal struct {
	mu      sync.Mutex
	events  []event
	checked int // number of events that newResolutions has read
}

func (j *journal) add(sender, status string, labels map[string]string) {
	a := alert{fromPrometheus, labels["alertname"], labels["group"], labels["incident"]}
	if labels["tenant_id"] == tenant {
		a.source = fromMuster
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.events = append(j.events, event{a, status, sender, time.Now()})
}

func (j *journal) notified(status string, labels map[string]string) { j.add(webhook, status, labels) }

// inspector returns a function that records the resolutions in a node's request.
func (j *journal) inspector(node string) func(http.Header, []byte) {
	return func(_ http.Header, body []byte) {
		var alerts []struct {
			Labels map[string]string
			EndsAt time.Time
		}
		_ = json.Unmarshal(body, &alerts) // the Alertmanager refuses an invalid request
		for _, a := range alerts {
			if !a.EndsAt.IsZero() && !a.EndsAt.After(time.Now()) {
				j.add(node, resolved, a.Labels)
			}
		}
	}
}

// first returns the time of an alert's first notification with a status since a given time, or the zero time.
func (j *journal) first(a alert, status string, since time.Time) time.Time {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, e := range j.events {
		if e.alert == a && e.status == status && e.sender == webhook && !e.at.Before(since) {
			return e.at
		}
	}
	return time.Time{}
}

// newResolutions returns the resolutions since the previous call, except those of absentAlert.
func (j *journal) newResolutions() []event {
	j.mu.Lock()
	defer j.mu.Unlock()
	events := slices.Clone(j.events[j.checked:])
	j.checked = len(j.events)
	return slices.DeleteFunc(events, func(e event) bool { return e.status != resolved || e.alert.name == absentAlert })
}
