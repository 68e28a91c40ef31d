package scenarios

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// Backlog configures a scenario in which senders deliver old samples of all series after an outage, and
// then replace their series, on nodes whose memory cannot hold either.
type Backlog struct {
	// Budget is each node's --memory-budget, in bytes.
	Budget int64
	// Series is the number of active series.
	Series int
	// Scrapes is the number of old samples per series. The TSDB keeps up to 32 of them in the heap.
	Scrapes int
	// Replacements is how many times all series are replaced by new series afterwards.
	Replacements int
}

const (
	backlogAge    = 3 * time.Hour
	backlogScrape = 15 * time.Second
	// stallTimeout is how long the cluster may acknowledge nothing before it counts as locked. Nodes
	// compact their in-order heads after a minute.
	stallTimeout = 5 * time.Minute
)

type backlogRun struct {
	Backlog
	*testbed.Run
	meter *testbed.Meter
	load  *load.Load
}

// RunBacklog runs the backlog scenario. Without an operator, the nodes must store every sample, stay
// within their memory, and accept current samples in the end.
func RunBacklog(ctx context.Context, r *testbed.Run, c Backlog) error {
	if err := r.Start(ctx, fleet.Config{Factor: min(r.Nodes, 3), Args: []string{"--memory-budget", fmt.Sprintf("%dB", c.Budget)}}); err != nil {
		return err
	}
	defer r.Stop()
	config := load.Config{Tenants: []string{"late"}, Series: c.Series, Labels: 10, PerRequest: 2000, InFlight: 2, Back: backlogAge}
	l, err := load.New(config, load.TargetsOf(r.Fleet.Nodes))
	if err != nil {
		return err
	}
	defer l.Close()
	b := &backlogRun{Backlog: c, Run: r, meter: r.NewMeter(l), load: l}
	defer b.meter.Watch(ctx, false)()
	first := time.Now().Add(-backlogAge)
	late := func(round int) int64 { return first.Add(time.Duration(round) * backlogScrape).UnixMilli() }
	for _, p := range []stormPhase{
		{name: "active", run: func(ctx context.Context) error { return b.send(ctx, 0, 4, l.Now) }},
		{name: "backlog", run: func(ctx context.Context) error { return b.send(ctx, 4, 4+c.Scrapes, late) }},
		{name: "after", run: func(ctx context.Context) error { return b.send(ctx, 4+c.Scrapes, 6+c.Scrapes, l.Now) }},
		{name: "new series", run: b.replaceSeries},
	} {
		if err := b.meter.Phase(ctx, p.name, p.run); err != nil {
			return fmt.Errorf("phase %q: %w", p.name, err)
		}
		held, compactions, err := b.memory(ctx)
		if err != nil {
			return err
		}
		r.Say("%s: a node holds up to %d MiB afterwards, and has compacted early up to %d times", p.name, held>>20, compactions)
	}
	b.meter.Assign(l.Answers())
	if err := r.Print(b.meter.Phases...); err != nil {
		return err
	}
	for _, p := range b.meter.Phases {
		limit := c.Budget
		if p.Name == "new series" { // compacting a head that fills the budget needs part of the remaining fifth of the machine
			limit = c.Budget / 4 * 5
		}
		r.RequireInTime(p.Memory <= limit, "memory of a node in phase %q: %d MiB, at most %d", p.Name, p.Memory>>20, limit>>20)
	}
	backlog := b.meter.Phases[1]
	r.Summary = fmt.Sprintf("%d late samples of %d series were stored in %v with a budget of %d MiB; %d requests were retried",
		backlog.Acked, c.Series, backlog.Took().Round(time.Second), c.Budget>>20, len(backlog.Refused))
	return r.CountBack(ctx, l)
}

var errLocked = errors.New("no write was acknowledged for " + stallTimeout.String())

// send sends the rounds from the first up to the second number, and retries until all are acknowledged.
func (b *backlogRun) send(ctx context.Context, from, to int, at func(round int) int64) error {
	sending, stop := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		for before := b.load.Answers().Samples(); fleet.Rest(sending, stallTimeout) == nil; {
			now := b.load.Answers().Samples()
			if now == before {
				stop(errLocked)
			}
			before = now
		}
	}()
	b.load.Closed(sending, b.load.Rounds(from, to, at))
	err := context.Cause(sending)
	stop(nil)
	<-watched
	return err
}

// replaceSeries sends one sample of new series, while the ended series stay in the heads.
func (b *backlogRun) replaceSeries(ctx context.Context) error {
	const perRequest = 2000
	b.load.Templates = nil
	for next := b.Series; next < (1+b.Replacements)*b.Series; next += perRequest {
		t, err := load.NewTemplate("late", load.From(next, perRequest), 10)
		if err != nil {
			return err
		}
		b.load.Templates = append(b.load.Templates, t)
	}
	return b.send(ctx, 0, 1, b.load.Now)
}

// memory returns the highest memory use that counts against a node's budget, and the highest number of
// early compactions.
func (b *backlogRun) memory(ctx context.Context) (held, compactions int64, err error) {
	for _, n := range b.Fleet.Nodes {
		err = errors.Join(err, n.Metrics(ctx, func(name string, v float64) {
			switch name {
			case "muster_ingest_memory_held_bytes":
				held = max(held, int64(v))
			case "muster_tsdb_memory_compactions_total":
				compactions = max(compactions, int64(v))
			}
		}))
	}
	return held, compactions, err
}
