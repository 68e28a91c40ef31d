package notify

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/prometheus/notifier"

	"github.com/muster-metrics/muster/cluster/roster"
)

const (
	// RelayTimeout limits a request to another member.
	RelayTimeout = 10 * time.Second
	// relayAfter is how long a request may lack a response before other members are tried as well.
	relayAfter = 5 * time.Second
	// replicaGrace is how long a member waits for its other Alertmanagers after one has accepted a batch.
	replicaGrace = time.Second
	// self stands for this node in place of a member's name.
	self = ""
)

var errNoMember = errors.New("no other member reaches the Alertmanager")

// A Batch holds alerts that a member delivers for another. The member uses only its own configuration.
type Batch struct {
	Section string `json:"section"`
	// URL is the Alertmanager that the sender cannot reach, and Known holds all URLs in the sender's section. A member
	// that lacks URL uses the Alertmanagers that the sender does not know.
	URL   string   `json:"url"`
	Known []string `json:"known"`
	// Deadline is the cluster time at which the sender gives up. A member that was frozen must not deliver an old batch.
	Deadline time.Time `json:"deadline"`
	// Alerts are not relabelled yet. A probe has none.
	Alerts []*notifier.Alert `json:"alerts"`
}

// A Receipt is the outcome of a Batch. It is empty if an Alertmanager has accepted the alerts.
type Receipt struct {
	Error string `json:"error,omitempty"`
	// Status is the HTTP status of a refusal.
	Status int `json:"status,omitempty"`
}

// Deliver posts another member's batch. It never queues or relays the batch, so the sender controls the order of alerts.
func (n *Notifier) Deliver(ctx context.Context, b Batch) Receipt {
	if n.cfg.Now().Sub(b.Deadline) > 2*roster.MaxClockOffset { // both clocks may be off
		return Receipt{Error: "the alerts arrived after their deadline"}
	}
	all := n.configured()[b.Section]
	targets := slices.DeleteFunc(slices.Clone(all), func(t *Target) bool { return t.String() != b.URL })
	if len(targets) == 0 {
		targets = slices.DeleteFunc(slices.Clone(all), func(t *Target) bool { return slices.Contains(b.Known, t.String()) })
	}
	if len(targets) == 0 {
		return Receipt{Error: notConfigured(b.Section).Error()}
	}
	if err := postToAll(ctx, targets, b.Alerts); err != nil {
		return Receipt{Error: describe(err), Status: statusOf(err)}
	}
	return Receipt{}
}

// postToAll fails if none of the targets that want the alerts accepts them.
func postToAll(ctx context.Context, targets []*Target, alerts []*notifier.Alert) (failure error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan error)
	started := 0
	for _, t := range targets {
		if kept := t.relabelled(alerts); len(kept) > 0 || len(alerts) == 0 {
			started++
			go func() { results <- t.post(ctx, kept) }()
		}
	}
	var grace *time.Timer
	for range started {
		err := <-results
		if err == nil && grace == nil {
			grace = time.AfterFunc(replicaGrace, cancel)
		}
		failure = cmp.Or(failure, err)
	}
	if grace == nil {
		return failure
	}
	grace.Stop()
	return nil
}

func notConfigured(section string) error {
	return fmt.Errorf("no Alertmanager %q is configured: set --alertmanager.url for the default, or add the section to --alertmanager.config-file", section)
}

// sendThrough makes one attempt to deliver alerts through a member, which may be self.
func (n *Notifier) sendThrough(ctx context.Context, member string, d destination, alerts []*notifier.Alert) error {
	sections := n.configured()
	if member == self {
		t := sections.target(d)
		if t == nil {
			return notConfigured(d.section)
		}
		return t.post(ctx, t.relabelled(alerts))
	}
	b := Batch{Section: d.section, URL: sections.url(d), Deadline: n.cfg.Now().Add(RelayTimeout), Alerts: alerts}
	for _, t := range sections[d.section] {
		b.Known = append(b.Known, t.String())
	}
	switch receipt, err := n.cfg.Relay(ctx, member, b); {
	case err != nil:
		return err
	case receipt.Status != 0:
		return refusalError{receipt.Status, receipt.Error}
	case receipt.Error != "":
		return fmt.Errorf("through %s: %s", member, receipt.Error)
	}
	return nil
}

// findMember probes a destination through all members but one, and returns the first that succeeds.
func (n *Notifier) findMember(ctx context.Context, d destination, except string) (string, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	members := append([]string{self}, n.cfg.Members()...)
	found := make(chan string, len(members))
	var probes sync.WaitGroup
	for _, member := range members {
		probes.Go(func() {
			if member != except && n.sendThrough(ctx, member, d, nil) == nil {
				found <- member
				cancel()
			}
		})
	}
	probes.Wait()
	if len(found) == 0 {
		return self, errNoMember
	}
	return <-found, nil
}

// hedge runs first, and also second once first has failed or taken longer than delay. The success of first cancels
// second. It returns when both have ended.
func hedge(ctx context.Context, delay time.Duration, first func() error, second func(context.Context) error) (firstErr, secondErr error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if firstErr = first(); firstErr == nil {
			cancel()
		}
	}()
	select {
	case <-ended:
	case <-time.After(delay):
	}
	if secondErr = ctx.Err(); secondErr == nil {
		secondErr = second(ctx)
	}
	<-ended
	return firstErr, secondErr
}

// send delivers alerts through the member that last succeeded, or else through any other.
func (p *probe) send(alerts []*notifier.Alert) error {
	ctx, cancel := context.WithCancel(p.requests)
	defer cancel()
	p.mu.Lock()
	usual := p.via
	down := !p.downSince.IsZero()
	p.mu.Unlock()
	through := func(ctx context.Context, member string) error {
		err := p.sendThrough(ctx, member, p.destination, alerts)
		if err == nil {
			cancel()
			p.reached(member)
		}
		return err
	}
	if down { // the probe searches for a member, so that the queues of all tenants need not
		return through(ctx, self)
	}
	first, second := hedge(ctx, relayAfter, func() error { return through(ctx, usual) }, func(ctx context.Context) error {
		member, err := p.findMember(ctx, p.destination, usual)
		if err != nil {
			return err
		}
		return through(ctx, member)
	})
	if first != nil && (second == nil || statusOf(second) != 0) {
		return second
	}
	return first
}
