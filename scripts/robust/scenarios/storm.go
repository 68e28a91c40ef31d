package scenarios

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/load"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

// maxSteadyP99 limits the ratio of the steady tenants' p99 write latency to that with the last release, while another
// tenant overloads the cluster or a node is frozen.
const maxSteadyP99 = 1.5

var boundPhases = []string{"storm", "node frozen", "storm, node frozen"}

// Storm configures a scenario in which some tenants write at a steady rate while another tenant,
// the storm, sends as fast as it can.
type Storm struct {
	// Budget is each node's --memory-budget, in bytes.
	Budget int64
	// Steady is the number of tenants that write at a steady rate. Series is their total number of
	// series, Rate is their total number of samples per second, and SteadyPerRequest is the number
	// of samples in each of their requests.
	Steady, Series, SteadyPerRequest int
	Rate                             float64
	// Senders is the number of concurrent senders of the overloading tenant. Each sends requests
	// with its own PerRequest series, without pausing.
	Senders, PerRequest int
	// Each sets how long every phase of the scenario lasts.
	Each time.Duration
	// Flood makes the overloading tenant send new series until every node has refused some for lack
	// of memory. Afterwards, the nodes must accept writes again. It needs a short block duration,
	// because memory is freed when blocks are written.
	Flood bool
	// Block is the nodes' --tsdb.block-duration. 0 means the default.
	Block time.Duration
	// Cores is the CPU quota of each node. If it is 0, the nodes share the machine's cores.
	Cores float64
	// Reference holds the result of MeasureStorm for the last release. Without it, latency is not judged.
	Reference SteadyP99
}

// SteadyP99 holds the steady tenants' p99 write latency by phase.
type SteadyP99 map[string]time.Duration

// stormRun holds the state of a running scenario in which one tenant overloads the cluster.
type stormRun struct {
	Storm
	*testbed.Run
	meter  *testbed.Meter // measures the writes of the tenants that send at a steady rate
	steady *load.Load
	storm  *load.Load
	round  int
	// nextSeries is the number of the first series that the storm tenant has not sent yet.
	nextSeries int
	// isReference limits the run to the phases whose latency is judged.
	isReference bool
}

const stormTenant = "storm"

// RunStorm runs the scenario in which one tenant sends as fast as it can. The writes of the other
// tenants, which send at a steady rate, must not be refused or slow.
func RunStorm(ctx context.Context, r *testbed.Run, c Storm) error {
	s := &stormRun{Storm: c, Run: r}
	return s.run(ctx, func() error {
		if err := s.judge(); err != nil {
			return err
		}
		return r.CountBack(ctx, s.steady, s.storm)
	})
}

// MeasureStorm puts the same load on a cluster as RunStorm, and only measures it.
func MeasureStorm(ctx context.Context, r *testbed.Run, c Storm) (SteadyP99, error) {
	s := &stormRun{Storm: c, Run: r, isReference: true}
	measured := SteadyP99{}
	err := s.run(ctx, func() error {
		for _, p := range s.meter.Phases {
			measured[p.Name] = p.P99()
		}
		return s.Print(s.meter.Phases...)
	})
	return measured, err
}

// run starts a cluster, runs the phases, and calls finish before it stops the cluster.
func (s *stormRun) run(ctx context.Context, finish func() error) error {
	c, r := s.Storm, s.Run
	args := []string{"--memory-budget", fmt.Sprintf("%dB", c.Budget)}
	if c.Block > 0 {
		args = append(args, "--tsdb.block-duration", c.Block.String())
	}
	if err := r.Start(ctx, fleet.Config{Args: args, Cores: c.Cores}); err != nil {
		return err
	}
	defer r.Stop()
	var tenants []string
	for i := range c.Steady {
		tenants = append(tenants, fmt.Sprintf("steady-%d", i+1))
	}
	r.Summary = fmt.Sprintf("%d tenants write %.0f samples/s while another tenant sends as fast as it can", c.Steady, c.Rate)
	s.round = 2
	s.nextSeries = c.Senders * c.PerRequest
	to := load.TargetsOf(r.Fleet.Nodes)
	var err1, err2 error
	s.steady, err1 = load.New(load.Config{Tenants: tenants, Series: c.Series, Labels: 10, PerRequest: c.SteadyPerRequest}, to)
	s.storm, err2 = load.New(load.Config{Tenants: []string{stormTenant}, Series: c.Senders * c.PerRequest, Labels: 10, PerRequest: c.PerRequest, InFlight: c.Senders}, to)
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	defer s.steady.Close()
	defer s.storm.Close()
	s.meter = r.NewMeter(s.steady)
	defer s.meter.Watch(ctx, false)()
	s.steady.Closed(ctx, s.steady.Rounds(0, s.round, s.steady.Now))
	if err := s.warmUp(ctx); err != nil {
		return fmt.Errorf("warm up: %w", err)
	}
	if err := s.runPhases(ctx); err != nil {
		return err
	}
	return finish()
}

// stormPhase is one phase of the scenario. The optional prepare step is not measured.
type stormPhase struct {
	name         string
	prepare, run func(context.Context) error
}

func (s *stormRun) phases() []stormPhase {
	if s.Flood {
		return []stormPhase{{"flood", nil, s.flood}, {"recovery", nil, s.awaitRecovery}}
	}
	steady := func(ctx context.Context) error { return fleet.Rest(ctx, s.Each) }
	judged := []stormPhase{
		{"before", nil, steady},
		{"storm", nil, s.sendStorm},
		{"node frozen", s.avoidLastNode, s.whileFrozen(steady)},
		{"storm, node frozen", nil, s.whileFrozen(s.sendStorm)},
	}
	if s.isReference {
		return judged
	}
	return append(judged, stormPhase{"after", nil, steady}, stormPhase{"storm, node killed", nil, s.stormWithKill})
}

// runPhases runs all phases of the overload scenario while the well-behaved tenants write at a
// steady rate.
func (s *stormRun) runPhases(ctx context.Context) error {
	stop := s.steady.Open(ctx, s.Rate, s.round)
	defer stop()
	for _, p := range s.phases() {
		// Let a previously frozen node catch up outside of any measured phase.
		if !s.Flood {
			if err := s.Fleet.Settle(ctx); err != nil {
				return fmt.Errorf("before phase %q: %w", p.name, err)
			}
		}
		if p.prepare != nil {
			if err := p.prepare(ctx); err != nil {
				return fmt.Errorf("before phase %q: %w", p.name, err)
			}
		}
		before := s.storm.Acknowledged()[stormTenant]
		if err := s.meter.Phase(ctx, p.name, p.run); err != nil {
			return err
		}
		sent := s.storm.Acknowledged()[stormTenant] - before
		s.Say("%s: %d samples of the storm tenant were acknowledged", p.name, sent)
		if strings.HasPrefix(p.name, "storm") && sent == 0 {
			s.Found("phase %q: no samples of the storm tenant were acknowledged", p.name)
		}
	}
	stop()
	s.meter.Assign(s.steady.Answers())
	return ctx.Err()
}

// judge prints the measurements and checks them against the limits.
func (s *stormRun) judge() error {
	if err := s.Print(s.meter.Phases...); err != nil {
		return err
	}
	memory := int64(0)
	for _, p := range s.meter.Phases {
		memory = max(memory, p.Memory)
		if s.Flood {
			continue
		}
		s.Require(len(p.Writes) > 0 && len(p.Refused) == 0, "steady tenants' writes in phase %q: %d, %d refused, at most 0", p.Name, len(p.Writes), len(p.Refused))
		if released, ok := s.Reference[p.Name]; ok && slices.Contains(boundPhases, p.Name) {
			ratio := p.P99().Seconds() / released.Seconds()
			s.RequireInTime(ratio <= maxSteadyP99, "p99 of steady tenants' writes in phase %q: %v, %.2f times the last release's %v, at most %v", p.Name, p.P99(), ratio, released, maxSteadyP99)
		}
		if strings.HasPrefix(p.Name, "storm") {
			fmt.Fprintf(s.Out, "median of the storm tenant's writes in phase %q: %v; the aim is a lower p99 for the steady tenants, which is %v\n", p.Name, s.stormMedian(p), p.P99())
		}
	}
	s.RequireInTime(memory <= s.Budget, "memory of a node: %d MiB, at most %d", memory>>20, s.Budget>>20)
	return nil
}

// stormMedian returns the median latency of the storm tenant's writes that were sent during a phase.
func (s *stormRun) stormMedian(p testbed.Phase) time.Duration {
	sent := s.storm.Answers().Which(func(a *load.Answer) bool { return a.Final() && !a.Due.Before(p.Began) && a.Due.Before(p.Ended) })
	return sent.Quantile(0.5).Round(100 * time.Microsecond)
}

// warmUp runs the overloading tenant once without measuring. That creates all series and allocates
// memory, so that phases with and without overload are comparable.
func (s *stormRun) warmUp(ctx context.Context) error {
	if s.Flood {
		s.storm.Closed(ctx, s.storm.Rounds(0, 1, s.storm.Now))
		return ctx.Err()
	}
	s.Say("warming up with a storm that is not measured")
	if err := s.sendStorm(ctx); err != nil {
		return err
	}
	return fleet.Rest(ctx, s.Each/4)
}

// sendStorm makes the overloading tenant send as fast as it can for one phase, and returns when all
// requests are acknowledged.
func (s *stormRun) sendStorm(ctx context.Context) error {
	stop := s.storm.Open(ctx, 0, s.round)
	_ = fleet.Rest(ctx, s.Each)
	s.round = stop()
	return ctx.Err()
}

// avoidLastNode stops sending requests to the last node, and waits a second for in-flight requests
// to finish.
func (s *stormRun) avoidLastNode(ctx context.Context) error {
	others := load.TargetsOf(s.Fleet.Others(s.lastNode()))
	s.steady.SetTargets(others)
	s.storm.SetTargets(others)
	return fleet.Rest(ctx, time.Second)
}

func (s *stormRun) lastNode() *fleet.Node { return s.Fleet.Nodes[len(s.Fleet.Nodes)-1] }

// whileFrozen freezes the last node while f runs. Writes need only two of three replicas, so the
// other nodes must not slow down.
func (s *stormRun) whileFrozen(f func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		outage := s.Freeze(s.lastNode())
		s.Say("%s is frozen", s.lastNode().Name)
		return errors.Join(f(ctx), s.Mend(ctx, outage))
	}
}

// stormWithKill kills and restarts the last node while one tenant overloads the cluster.
func (s *stormRun) stormWithKill(ctx context.Context) error {
	restarted := make(chan error, 1)
	go func() {
		_ = fleet.Rest(ctx, s.Each/2)
		s.meter.Look(ctx) // Read the counters now, because killing the process resets them.
		dead := s.Kill(s.lastNode())
		s.Say("%s is killed", s.lastNode().Name)
		restarted <- s.Mend(ctx, dead)
	}()
	return errors.Join(s.sendStorm(ctx), <-restarted)
}

// maxFloodRounds limits how many batches of new series the test sends to exhaust the nodes' memory.
// Reaching it means that the memory budget has no effect.
const maxFloodRounds = 200

// sendNewSeries sends requests with new series, and retries them until they are acknowledged or the timeout ends.
func (s *stormRun) sendNewSeries(ctx context.Context, requests int, timeout time.Duration) (load.Answers, error) {
	s.storm.Templates = nil
	for range requests {
		t, err := load.NewTemplate(stormTenant, load.From(s.nextSeries, s.PerRequest), 10)
		if err != nil {
			return nil, err
		}
		s.storm.Templates = append(s.storm.Templates, t)
		s.nextSeries += s.PerRequest
	}
	sending, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	s.storm.Closed(sending, s.storm.Rounds(0, 1, s.storm.Now))
	return s.storm.Take(), ctx.Err()
}

// flood sends new series until each node has refused some for lack of memory.
func (s *stormRun) flood(ctx context.Context) error {
	full, accepted := map[string]bool{}, int64(0)
	for round := 0; len(full) < len(s.Fleet.Nodes); round++ {
		if round == maxFloodRounds {
			return fmt.Errorf("after %d new series, only %d nodes have refused some for lack of memory", accepted, len(full))
		}
		answers, err := s.sendNewSeries(ctx, 2*s.Senders, 5*time.Second)
		if err != nil {
			return err
		}
		accepted += answers.Samples()
		for _, a := range answers {
			if a.Status == 503 && (strings.Contains(a.Says, "is throttled") || strings.Contains(a.Says, "memory budget")) {
				full[a.Target] = true
			}
		}
	}
	s.Summary = fmt.Sprintf("%d new series were accepted before these nodes refused some for lack of memory: %v", accepted, slices.Sorted(maps.Keys(full)))
	return nil
}

// awaitRecovery waits until every node has memory for new series again.
func (s *stormRun) awaitRecovery(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*s.Block)
	defer cancel()
	began := time.Now()
	err := fleet.Await(ctx, time.Second, func() error {
		for _, n := range s.Fleet.Nodes {
			held, budget := 0.0, 0.0
			err := n.Metrics(ctx, func(name string, v float64) {
				switch name {
				case "muster_ingest_memory_held_bytes":
					held = v
				case "muster_ingest_memory_budget_bytes":
					budget = v
				}
			})
			if err == nil && held >= budget*11/16 {
				err = fmt.Errorf("%s still has no memory for writes", n.Name)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	// A throttled tenant must wait although the nodes have memory for other tenants.
	if _, err := s.sendNewSeries(ctx, len(s.Fleet.Nodes), 10*s.Block); err != nil {
		return fmt.Errorf("write new series after the flood: %w", err)
	}
	s.Summary += fmt.Sprintf("; %v later, new series were accepted again", time.Since(began).Round(time.Second))
	return fleet.Rest(ctx, s.Each)
}
