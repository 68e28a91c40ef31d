package notify

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/prometheus/notifier"
)

const (
	// maxQueuedAlerts and maxQueuedBytes limit new alerts and retries separately, so that a retry displaces no new alert.
	maxQueuedAlerts = 10_000
	maxQueuedBytes  = 32 << 20
	maxBatch        = notifier.DefaultMaxBatchSize
	// maxRetryBatchBytes keeps retries, which combine the alerts of many rules, within the usual limits of proxies.
	maxRetryBatchBytes = 256 << 10
	// resolvedRetriedFor is how long a resolution is retried.
	resolvedRetriedFor = 15 * time.Minute
	// minValidity is how long a firing alert must still be valid for a retry. An expired alert would arrive as resolved.
	minValidity = 30 * time.Second
	// overflowReportedFor outlasts the ruler's resend period, so that a recurring overflow is reported continuously.
	overflowReportedFor = 3 * time.Minute
)

// An entry is a queued notification.
type entry struct {
	alert      *notifier.Alert // before relabelling
	key        uint64          // identifies the alert in the Alertmanager
	size       int
	retryUntil time.Time
}

// newEntries omits the alerts that the target, which may be nil, drops.
func newEntries(alerts []*notifier.Alert, target *Target, clusterTime time.Time) (all []entry) {
	for i, a := range alerts {
		kept := target.relabelled(alerts[i : i+1])
		if len(kept) == 0 {
			continue
		}
		life := resolvedRetriedFor
		if a.EndsAt.After(clusterTime) {
			life = a.EndsAt.Sub(clusterTime) - minValidity
		}
		size := int(a.Labels.ByteSize()+a.Annotations.ByteSize()) + len(a.GeneratorURL)
		all = append(all, entry{a, kept[0].Hash(), size, time.Now().Add(life)})
	}
	return all
}

// A queue sends one tenant's alerts to one destination, one batch at a time. Notifier.mu guards its fields.
type queue struct {
	*Notifier
	route
	waiting []entry // alerts whose first attempt has not ended, oldest first
	// retries holds the latest failed notification of each alert. All are older than the waiting notifications.
	retries                  map[uint64]entry
	waitingBytes, retryBytes int
	retryDue                 bool // whether a probe has succeeded since the last failed request began
	sending                  bool
	usedAt                   time.Time

	delivered                  bool // whether any request has succeeded
	problem                    string
	failingSince, overflowedAt time.Time
}

func (q *queue) add(alerts []entry) {
	dropped := 0
	for _, e := range alerts {
		if len(q.waiting) >= maxQueuedAlerts || q.waitingBytes+e.size > maxQueuedBytes {
			dropped++
			continue
		}
		q.waiting = append(q.waiting, e)
		q.waitingBytes += e.size
	}
	if dropped > 0 {
		q.overflowedAt = time.Now()
		q.failed.Add(float64(dropped))
		q.fail(fmt.Errorf("the queue for %s is full (%d alerts or %d MiB): check the Alertmanager, or fire fewer alerts", q.name(), maxQueuedAlerts, maxQueuedBytes>>20))
	}
	q.wake()
}

func (q *queue) name() string { return cmp.Or(q.sections.url(q.destination), q.section) }

func (q *queue) hasWork() bool { return len(q.waiting) > 0 || (q.retryDue && len(q.retries) > 0) }

func (q *queue) wake() {
	if !q.sending && !q.stopped && q.hasWork() {
		q.sending = true
		q.senders.Go(q.run)
	}
}

// run sends new alerts and retries in separate batches, so that an alert that always fails holds back no new one.
func (q *queue) run() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.hasWork() {
		if len(q.waiting) > 0 {
			q.sendWaiting()
		}
		if q.retryDue {
			q.sendRetries()
		}
	}
	q.waiting = nil
	q.sending = false
}

func (q *queue) sendWaiting() {
	count := min(len(q.waiting), maxBatch)
	before := len(q.waiting)
	err := q.send(q.waiting[:count])
	if err != nil {
		if statusOf(err) == 0 {
			count = before // a timeout for each batch would fill the queue with outdated notifications
		}
		q.failed.Add(float64(count))
	}
	for _, e := range q.waiting[:count] {
		q.waitingBytes -= e.size
		q.settle(e, err)
	}
	q.waiting = slices.Delete(q.waiting, 0, count)
}

func (q *queue) sendRetries() {
	q.dropObsolete()
	for _, newer := range q.waiting {
		q.forget(newer.key)
	}
	var batch []entry
	size := 0
	for _, e := range q.retries {
		if len(batch) == maxBatch || size >= maxRetryBatchBytes {
			break
		}
		batch = append(batch, e)
		size += e.size
	}
	if len(batch) == 0 {
		return
	}
	err := q.send(batch)
	for _, e := range batch {
		q.settle(e, err)
	}
}

// send delivers a batch and records the outcome. It releases q.mu during the requests.
func (q *queue) send(batch []entry) error {
	alerts := make([]*notifier.Alert, len(batch))
	for i, e := range batch {
		alerts[i] = e.alert
	}
	p := q.probeOf(q.destination)
	wasDue := q.retryDue
	q.retryDue = false
	q.mu.Unlock()
	err := p.send(alerts)
	q.mu.Lock()
	if err == nil || isInvalid(err) {
		q.retryDue = q.retryDue || wasDue
	}
	if err != nil {
		q.fail(err)
		return err
	}
	q.sent.Add(float64(len(batch)))
	q.delivered = true
	if q.problem != "" && time.Since(q.overflowedAt) >= overflowReportedFor {
		q.problem = ""
		q.cfg.Log.Info("alert delivery recovered", "tenant", q.tenant, "alertmanager", q.name())
	}
	return nil
}

// settle discards an alert's earlier notification after an attempt, and keeps this one if it needs a retry.
func (q *queue) settle(e entry, err error) {
	q.forget(e.key)
	if err != nil && !isInvalid(err) && len(q.retries) < maxQueuedAlerts && q.retryBytes+e.size <= maxQueuedBytes {
		q.retries[e.key] = e
		q.retryBytes += e.size
	}
}

func (q *queue) forget(key uint64) {
	q.retryBytes -= q.retries[key].size
	delete(q.retries, key)
}

// dropObsolete discards the expired retries, or all of them if the tenant no longer uses the destination.
func (q *queue) dropObsolete() {
	st := q.cfg.State()
	t := st.Tenant(q.tenant)
	used := t != nil && st.RuleOptions(t).Alertmanager == q.section && q.sections.has(q.destination)
	now := time.Now()
	for key, e := range q.retries {
		if !used || now.After(e.retryUntil) {
			q.forget(key)
		}
	}
}

func (q *queue) fail(err error) {
	if q.problem == "" {
		q.failingSince = time.Now()
		q.cfg.Log.Warn("alert delivery failed", "tenant", q.tenant, "err", describe(err))
	}
	q.problem = describe(err)
}
