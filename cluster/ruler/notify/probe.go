package notify

import (
	"context"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const probeEvery = 10 * time.Second

// A probe tracks how a destination can be reached, by posting empty lists of alerts. Notifier.mu guards its fields.
type probe struct {
	*Notifier
	destination
	stop context.CancelFunc

	via          string    // the member that last reached the destination
	err          error     // why this node does not reach it
	failingSince time.Time // when err became non-nil
	downSince    time.Time // zero while any member reaches it
}

// probeOf returns a destination's probe, and starts it if necessary. The caller holds n.mu.
func (n *Notifier) probeOf(d destination) *probe {
	if p := n.probes[d]; p != nil {
		return p
	}
	ctx, stop := context.WithCancel(n.requests)
	p := &probe{Notifier: n, destination: d, stop: stop}
	n.probes[d] = p
	n.probers.Go(func() {
		defer stop()
		timing.Every(ctx, n.cfg.Timing.Interval(probeEvery), func() { p.check(ctx) })
	})
	return p
}

func (p *probe) check(ctx context.Context) {
	began := time.Now()
	delay := relayAfter
	p.mu.Lock()
	if p.err != nil {
		delay = 0
	}
	p.mu.Unlock()
	direct, relayed := hedge(ctx, delay, func() error { return p.sendThrough(ctx, self, p.destination, nil) }, func(ctx context.Context) error {
		member, err := p.findMember(ctx, p.destination, self)
		if err == nil {
			p.reached(member)
			p.startRetries()
		}
		return err
	})
	switch {
	case direct == nil:
		p.reached(self)
		p.startRetries()
	case ctx.Err() == nil:
		p.recordFailure(began, direct, relayed == nil)
	}
}

func (p *probe) recordFailure(began time.Time, err error, relayed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.err == nil {
		p.failingSince = began
		p.cfg.Log.Warn("Alertmanager probe failed", "section", p.section, "relayed", relayed, "err", describe(err))
	}
	p.err = err
	if !relayed && p.downSince.IsZero() {
		p.downSince = began
	}
}

// reached records a successful request through a member.
func (p *probe) reached(member string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.via = member
	p.downSince = time.Time{}
	if member == self {
		p.err = nil
	}
}

func (p *probe) startRetries() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, q := range p.queues {
		if q.destination == p.destination {
			q.retryDue = true
			q.wake()
		}
	}
}

// unreachable returns the first used sections of which this node reaches no Alertmanager. The caller holds n.mu.
func (n *Notifier) unreachable(st *state.State) (all []*clusterpb.UnreachableAlertmanager) {
	for _, section := range slices.Sorted(maps.Keys(n.sections)) {
		switch u := n.failureOf(section); {
		case u == nil || !usedSections(st)[section]:
		case section == DefaultSection:
			all = slices.Insert(all, 0, u)
		default:
			all = append(all, u)
		}
	}
	return all[:min(len(all), maxReported)]
}

// failureOf returns nil unless the probes of all Alertmanagers in a section fail.
func (n *Notifier) failureOf(section string) *clusterpb.UnreachableAlertmanager {
	u := &clusterpb.UnreachableAlertmanager{Section: section, FailingMs: math.MaxInt64}
	downMs := int64(math.MaxInt64)
	for i := range n.sections[section] {
		p := n.probes[destination{section, i}]
		if p == nil || p.err == nil {
			return nil
		}
		u.Error = describe(p.err)
		u.Refused = statusOf(p.err) != 0
		u.Relayed = u.GetRelayed() || p.downSince.IsZero()
		u.FailingMs = min(u.GetFailingMs(), time.Since(p.failingSince).Milliseconds())
		downMs = min(downMs, time.Since(p.downSince).Milliseconds())
	}
	if !u.GetRelayed() {
		u.FailingMs = downMs
	}
	return u
}
