package paging

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
)

// baseline names the alerts that begin to fire before the first incident.
const baseline = "baseline"

const (
	deadTime    = 110 * time.Second
	limitedTime = 100 * time.Second
	// unreachableTime ends after the alerts' first notification, and well before their regular repetition.
	unreachableTime = 70 * time.Second
)

type incident struct {
	name string
	run  func(*trial, context.Context) error
}

func allIncidents() []incident {
	return []incident{
		{"balancer", (*trial).stopBalancer},
		{"node", (*trial).killNode},
		{"rate-limit", (*trial).limitRate},
		{"bucket", (*trial).hangBucket},
		{"alertmanager-some", (*trial).cutSomeLinks},
		{"alertmanager-all", (*trial).cutAllLinks},
		{"throttling", (*trial).throttle}, // last, because the memory stays full
	}
}

// Names returns the names of all incidents.
func Names() (names []string) {
	for _, i := range allIncidents() {
		names = append(names, i.name)
	}
	return names
}

func selectIncidents(list string) ([]incident, error) {
	if list == "" {
		return allIncidents(), nil
	}
	names := strings.Split(list, ",")
	for _, name := range names {
		if !slices.Contains(Names(), name) {
			return nil, fmt.Errorf("unknown fault %q: choose from %s", name, strings.Join(Names(), ","))
		}
	}
	return slices.DeleteFunc(allIncidents(), func(i incident) bool { return !slices.Contains(names, i.name) }), nil
}

func (t *trial) stopBalancer(ctx context.Context) error {
	t.balancer.mode.Store(disconnecting)
	t.withoutSamples(ctx, t.Downtime)
	t.balancer.mode.Store(forwarding)
	return t.catchUp(ctx)
}

// killNode kills the only node to which Prometheus writes, so that groups move while their samples are late.
func (t *trial) killNode(ctx context.Context) error {
	victim := cmp.Or(t.Fleet.Leader(ctx), t.Fleet.Nodes[0])
	t.saveState(ctx)
	t.Say("killing %s", victim.Name)
	t.balancer.route(victim.Write)
	defer t.balancer.route(writeAddresses(t.Fleet.Nodes)...)
	outage := t.Kill(victim)
	t.withoutSamples(ctx, deadTime)
	if err := t.Return(ctx, outage); err != nil {
		return err
	}
	return t.catchUp(ctx)
}

// withoutSamples makes alerts true while Prometheus cannot write, and requires that the lack of samples pages.
func (t *trial) withoutSamples(ctx context.Context, d time.Duration) {
	t.target.raise(t.name)
	t.expect(ctx, alertsOf(fromMuster, "", absentAlert), firing, time.Now().Add(window+pageBound))
	t.holdUntil(ctx, d)
}

// catchUp checks the alerts and the recorded series once Prometheus can write again.
func (t *trial) catchUp(ctx context.Context) error {
	readable, err := t.awaitReadable(ctx)
	if err != nil {
		return err
	}
	t.expect(ctx, pagesOf(t.name), firing, readable.Add(pageBound))
	t.expect(ctx, alertsOf(fromMuster, "", absentAlert), resolved, readable.Add(pageBound))
	t.checkRecorded(ctx, readable)
	return nil
}

// limitRate accepts a fraction of Prometheus' samples, so that it falls behind without stopping.
func (t *trial) limitRate(ctx context.Context) error {
	setLimit := func(limit string) error {
		_, err := t.liveNode().CLI(ctx, "tenant", "set", tenant, "--samples-per-second", limit, "--burst-samples", limit)
		return err
	}
	t.balancer.limited.Store(0)
	if err := setLimit("4"); err != nil {
		return err
	}
	t.holdUntil(ctx, limitedTime/2)
	t.target.raise(t.name)
	t.holdUntil(ctx, limitedTime)
	if err := setLimit("1000000"); err != nil {
		return err
	}
	t.Require(t.balancer.limited.Load() > 0, "%s: %d writes got 503", t.name, t.balancer.limited.Load())
	return t.expectPages(ctx)
}

// cutLinks separates nodes from the Alertmanager until mend is called.
func (t *trial) cutLinks(mode int32, nodes []*fleet.Node) (mend func()) {
	for _, n := range nodes {
		t.links[n.Name].dropped.Store(0)
		t.links[n.Name].mode.Store(mode)
	}
	return func() {
		var dropped int64
		for _, n := range nodes {
			t.links[n.Name].mode.Store(forwarding)
			dropped += t.links[n.Name].dropped.Load()
		}
		t.Require(dropped > 0, "%s: %d requests did not reach the Alertmanager", t.name, dropped)
	}
}

func (t *trial) cutSomeLinks(ctx context.Context) error {
	connected := t.SomeNode(t.Fleet.Leader(ctx))
	t.Say("only %s reaches the Alertmanager", connected.Name)
	mend := t.cutLinks(hanging, t.Fleet.Others(connected))
	defer mend()
	return t.pageAtOnce(ctx)
}

func (t *trial) cutAllLinks(ctx context.Context) error {
	mend := t.cutLinks(disconnecting, t.Fleet.Nodes)
	t.target.raise(t.name)
	t.holdUntil(ctx, unreachableTime)
	mend()
	t.expect(ctx, pagesOf(t.name), firing, time.Now().Add(slack))
	return nil
}

// throttle makes the nodes refuse the tenant's new series, which include the ALERTS of new alerts.
func (t *trial) throttle(ctx context.Context) error {
	flooding, cancel := context.WithCancel(ctx)
	var refused atomic.Int64
	var sender sync.WaitGroup
	defer sender.Wait()
	defer cancel()
	sender.Go(func() { t.flood(flooding, &refused) })
	err := fleet.AwaitWithin(ctx, waitTimeout, time.Second, func(context.Context) error {
		if refused.Load() == 0 {
			return errors.New("the tenant is not throttled")
		}
		return nil
	})
	if err != nil {
		return err
	}
	t.Say("throttled at %s", t.since(time.Now()))
	return t.pageAtOnce(ctx)
}

// flood sends new series, and counts the throttled requests. Long labels fill the memory with little CPU time.
func (t *trial) flood(ctx context.Context, refused *atomic.Int64) {
	padding := strings.Repeat("x", 2000)
	pause := 100 * time.Millisecond
	series := 1000
	for request := 0; fleet.Rest(ctx, pause) == nil; request++ {
		body, err := fleet.Samples("flood", series, func(i int) string { return fmt.Sprint(request, "-", i, padding) }, 1, time.Now())
		if err != nil {
			t.Found("encode the flood: %v", err)
			return
		}
		status, text := t.liveNode().Post(ctx, http.DefaultClient, tenant, body, 0)
		if status == http.StatusServiceUnavailable && strings.Contains(text, "throttled") {
			refused.Add(1)
			// Frequent small requests use up the allowance as soon as it is renewed.
			pause = 20 * time.Millisecond
			series = 50
		}
	}
}
