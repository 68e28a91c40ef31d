package partial

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cmd/muster/fleet"
	"github.com/muster-metrics/muster/scripts/robust/testbed"
)

const (
	pollInterval = 500 * time.Millisecond
	healTimeout  = 2 * time.Minute
	// riseTime is the time that HAProxy needs to use a ready node again: two checks, two seconds apart.
	riseTime = 4 * time.Second
	// abandonInterval is the time in which a node abandons at most one term.
	abandonInterval = 2 * time.Minute
)

// trial is the application of one fault.
type trial struct {
	*run
	Fault
	// leader leads before the fault, follower is a voter other than the victim, and witness is not affected.
	victim, leader, follower, witness *fleet.Node
	affected                          []*fleet.Node
	hungDisk                          bool
	token                             struct{ ID, Token string }
	began                             time.Time
	ended                             time.Duration

	mu       sync.Mutex
	requests []*request
	statuses []observedStatus
	notes    []string
	failures []error
}

// observedStatus is a status of the witness, and the time since the start of the fault.
type observedStatus struct {
	fleet.Status
	at time.Duration
}

// try applies a fault, and prints the result.
func (r *run) try(ctx context.Context, f Fault) {
	t := &trial{run: r, Fault: f}
	t.check(t.play(ctx))
	if ctx.Err() != nil {
		return
	}
	if len(t.failures) > 0 {
		t.failures = append(t.failures, errors.New(t.statusHistory()))
	}
	r.require(errors.Join(t.failures...), "%d nodes, %s: %s", r.Nodes, f.name, strings.Join(t.notes, "; "))
}

func (t *trial) play(ctx context.Context) error {
	if err := fleet.AwaitWithin(ctx, healTimeout+abandonInterval, time.Second, t.chooseNodes); err != nil {
		return fmt.Errorf("before the fault: %w", err)
	}
	before, err := t.countReactions(ctx)
	if err != nil {
		return err
	}
	if err := t.do(ctx, t.prepare); err != nil {
		return err
	}
	if err := t.do(ctx, t.begin); err != nil {
		return errors.Join(err, t.network.Mend())
	}
	t.began = time.Now()
	t.witness = t.Fleet.Others(t.affected...)[0]
	t.note("%s at %s, leader %s", t.victim.Name, t.began.Format(time.TimeOnly), t.leader.Name)
	stopClients := t.startClients(ctx)
	t.check(t.hold(ctx))
	t.ended = t.elapsed()
	t.check(t.network.Mend())
	t.check(t.awaitHealing(ctx))
	stopClients()
	t.judgeLeader()
	t.judgeStatus()
	t.judgeReadiness()
	t.judgeRequests()
	after, err := t.countReactions(ctx)
	if err != nil {
		return err
	}
	t.note("%d elections", after.term-before.term)
	if t.effect == harmless && after != before {
		t.fail("expected no election and no impairment in the logs: %+v before, %+v after", before, after)
	}
	return nil
}

func (t *trial) do(ctx context.Context, s step) error {
	if s == nil {
		return nil
	}
	return s(t, ctx)
}

func (t *trial) chooseNodes(ctx context.Context) error {
	st, err := t.Fleet.Nodes[0].Status(ctx)
	if err != nil {
		return err
	}
	t.leader = t.Fleet.Node(st.Leader)
	voters := slices.DeleteFunc(slices.Clone(st.Nodes), func(m fleet.Member) bool { return m.Role != "voter" })
	if t.leader == nil || len(voters) < 2 {
		return fmt.Errorf("expected a leader and two other voters: %s", describe(st))
	}
	if t.onLeader && time.Since(t.deposed[t.leader]) < abandonInterval {
		return fmt.Errorf("%s cannot abandon another term yet", st.Leader)
	}
	order := t.Rng.Perm(len(voters))
	t.follower = t.Fleet.Node(voters[order[0]].Name)
	t.victim = t.Fleet.Node(voters[order[1]].Name)
	if t.onLeader {
		t.victim = t.leader
	}
	t.affected = []*fleet.Node{t.victim}
	return nil
}

// hold runs the operator's checks, and returns when the fault may end.
func (t *trial) hold(ctx context.Context) error {
	var running sync.WaitGroup
	at := func(when time.Duration, s step) {
		running.Go(func() {
			if t.waitUntil(ctx, when) == nil {
				t.check(t.do(ctx, s))
			}
		})
	}
	at(0, t.during)
	at(t.duration(), nil)
	if t.mustCount() {
		at(max(countedBound, t.electionBound), (*trial).checkDrainRefused)
	}
	if t.effect == impaired && !t.hungDisk {
		at(unreadyBound, (*trial).checkLinksReported)
	}
	if len(t.mayFail) == 0 {
		at(servingBound, (*trial).change)
		at(t.duration(), (*trial).checkRulesContinue)
	}
	running.Wait()
	return t.awaitResponses(ctx)
}

func (t *trial) awaitHealing(ctx context.Context) error {
	if err := fleet.AwaitWithin(ctx, healTimeout, time.Second, t.healed); err != nil {
		return fmt.Errorf("the cluster has not healed: %w", err)
	}
	t.note("ended %s, healed in %s", seconds(t.ended), seconds(t.elapsed()-t.ended))
	return fleet.Rest(ctx, riseTime)
}

// healed returns an error unless all nodes are ready, and none counts as failed. Repairs may still run.
func (t *trial) healed(ctx context.Context) error {
	for _, n := range t.Fleet.Nodes {
		if _, err := get(ctx, n.HTTP, "/-/ready", nil); err != nil {
			return fmt.Errorf("%s is not ready: %w", n.Name, err)
		}
	}
	st, err := t.witness.Status(ctx)
	if err == nil && (st.Leader == "" || slices.ContainsFunc(st.Nodes, isFailed)) {
		return errors.New(describe(st))
	}
	return err
}

// reactions holds the highest Raft term, and the number of impairments in all logs.
type reactions struct{ term, impairments int }

func (r *run) countReactions(ctx context.Context) (count reactions, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, n := range r.Fleet.Nodes {
		lines, err := testbed.Impairments(n)
		if err != nil {
			return count, err
		}
		count.impairments += len(lines)
		err = n.Metrics(ctx, func(name string, v float64) {
			if name == "muster_cluster_raft_term" {
				count.term = max(count.term, int(v))
			}
		})
		if err != nil {
			return count, err
		}
	}
	if count.term == 0 {
		return count, errors.New("no node reports a Raft term")
	}
	return count, nil
}

func (t *trial) mustCount() bool { return t.effect == lost || t.effect == impaired }

func (t *trial) duration() time.Duration { return max(faultTime, t.minTime, t.Hold) }

func (t *trial) elapsed() time.Duration { return time.Since(t.began) }

func (t *trial) waitUntil(ctx context.Context, at time.Duration) error {
	return fleet.Rest(ctx, at-t.elapsed())
}

// note adds a measurement to the trial's line.
func (t *trial) note(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.notes = append(t.notes, fmt.Sprintf(format, args...))
}

func (t *trial) fail(format string, args ...any) { t.check(fmt.Errorf(format, args...)) }

// check records an error as a failure of the trial.
func (t *trial) check(err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil {
		t.failures = append(t.failures, err)
	}
}
