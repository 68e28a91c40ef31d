package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/clustertest"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestNoLeaderErrorNamesTheMissingVoters(t *testing.T) {
	at := time.Date(2026, 11, 22, 15, 0, 0, 0, time.UTC)
	e := &NoLeaderError{Since: at, Voters: []Voter{{Name: "n1"}, {Name: "n2", Missing: true, Since: at}, {Name: "n3", Missing: true}}}
	if got, want := e.Error(), "no leader since 2026-11-22T15:00:00Z: 3 voters, 2 needed, 1 reachable; missing n2, n3"; got != want {
		t.Errorf("%s\nwant %s", got, want)
	}
	if got, want := e.Next(), "start n2 or n3; if they are permanently lost: muster cluster recover --plan"; got != want {
		t.Errorf("%s; want %s", got, want)
	}
	e.Voters[1].Missing = false
	if got := e.Next(); !strings.HasPrefix(got, "an election is in progress") {
		t.Errorf("with a quorum that is heard: %s", got)
	}
	if (&NoLeaderError{}).Next() == "" {
		t.Error("without voters nothing is advised")
	}
}

func TestAConnectionErrorIsShortened(t *testing.T) {
	for want, err := range map[string]error{
		"connect: connection refused": status.Error(codes.Unavailable, `connection error: desc = "transport: Error while dialing: dial n2 at 10.0.0.2:19391: connect: connection refused"`),
		"no route":                    status.Error(codes.Unavailable, `connection error: desc = "transport: Error while dialing: no route"`),
		"timed out":                   status.Error(codes.DeadlineExceeded, "context deadline exceeded"),
		"it says no":                  status.Error(codes.PermissionDenied, "it says no"),
	} {
		if got := connectionErrorText("n2", err); got != want {
			t.Errorf("%v: %q, want %q", err, got, want)
		}
	}
}

// Two of three voters are stopped for much longer than Timing.Patience. The third does not restart
// Raft, reports since when there has been no leader (even after a restart), and resumes when one
// voter returns.
func TestTheLastVoterKeepsServing(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		b.timing.Patience = 100 * time.Millisecond
		b.cluster(3, entry.InitRequest{})
		b.voters(3)
		b.leader().propose(clustertest.PutTenant("a"))
		b.agree()
		last := b.nodes[0]
		b.nodes[1].stop()
		b.nodes[2].stop()
		alone := func() *NoLeaderError {
			var missing *NoLeaderError
			testkit.Eventually(t, "a change is refused", func() error {
				ctx, cancel := context.WithTimeout(t.Context(), 10*last.timing.Patience)
				defer cancel()
				_, err := last.node.Propose(ctx, clustertest.PutTenant("b"))
				if errors.As(err, &missing) && len(missing.Missing()) == 2 && missing.Missing()[0].Error != "" && missing.Missing()[1].Error != "" {
					return nil
				}
				return errors.New(fmt.Sprint(err))
			})
			return missing
		}
		first := alone()
		before := last.node.State() // read the state only now, after any change in flight has arrived
		e := last.node.raft.Engine()
		for range 5 {
			alone()
		}
		if last.node.raft.Engine() != e || last.node.raft.Restarts() != 0 || len(last.node.Problems()) != 0 {
			t.Errorf("a lost quorum is a reason to do something: %v", last.node.Problems())
		}
		if last.node.State() != before || last.node.State().Tenant("a") == nil {
			t.Error("the state has changed")
		}
		if first.Since.IsZero() || first.Missing()[0].Since.IsZero() {
			t.Errorf("it does not say since when: %+v", first)
		}
		last.restart()
		again := alone()
		// Simulate a peer with stale information that still names this node as the leader.
		last.node.view.Take(&clusterpb.HeartbeatResponse{Members: []*clusterpb.Health{{Role: state.RoleLeader, Report: &clusterpb.Report{Node: last.name}}}}, time.Now())
		voters := 0
		for _, h := range last.node.Health() {
			if h.GetRole() == state.RoleVoter {
				voters++
			}
		}
		if voters != 3 {
			t.Errorf("it knows %d voters", voters)
		}
		if again.Since.IsZero() || again.Since.After(first.Since.Add(time.Second)) || again.Missing()[0].Since.IsZero() {
			t.Errorf("after a restart there is no leader since %s, before it %s", again.Since, first.Since)
		}
		health := last.node.Health()
		if len(health) != 3 || slices.ContainsFunc(health, func(h *clusterpb.Health) bool { return h.GetRole() != state.RoleVoter }) {
			t.Errorf("alone it knows %v", health)
		}
		b.nodes[1].start()
		last.propose(clustertest.PutTenant("b"))
	})
}
