package clusterstatus

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/state/statetest"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A failedCluster is a cluster of voters as n1 sees it. Tenant a has alerting rules, unless noRules is set.
type failedCluster struct {
	Node

	nodes                  int
	down, full, rolledBack string // lists of nodes
	leader, ledPeer        string
	dialError              string
	noRules                bool
}

func (c failedCluster) Leader() (string, bool) { return c.leader, c.leader != "" }
func (failedCluster) Time() time.Time          { return time.Now() }

func (c failedCluster) WhyNoLeader() error {
	if c.leader != "" {
		return nil
	}
	err := &cluster.NoLeaderError{Node: "n1", LedPeer: c.ledPeer, Writes: "writes still succeed"}
	for i := range c.nodes {
		v := cluster.Voter{Name: fmt.Sprint("n", i+1), Error: cmp.Or(c.dialError, "connection refused")}
		v.Missing = strings.Contains(c.down+c.rolledBack, v.Name)
		if strings.Contains(c.rolledBack, v.Name) {
			v.WentBack = "restored"
		}
		err.Voters = append(err.Voters, v)
	}
	return err
}

func (c failedCluster) build(t *testing.T) (*state.State, []*clusterpb.Health) {
	b := statetest.New(t, time.Now, nil)
	var healths []*clusterpb.Health
	for i := range c.nodes {
		name := fmt.Sprint("n", i+1)
		if i > 0 {
			b.Join(name)
		}
		h := &clusterpb.Health{Role: state.RoleVoter, Report: &clusterpb.Report{Node: name, Ready: true, RefusesSamples: strings.Contains(c.full, name)}}
		if strings.Contains(c.down, name) {
			h.LastContactMs = 60_000
		}
		healths = append(healths, h)
	}
	b.Apply(&clusterpb.PutRing{Name: "main", Tenants: []string{"*"}, ReplicationFactor: 3, Slots: 64})
	b.PutTenant("a")
	if !c.noRules {
		b.Apply(&clusterpb.PutRules{Tenant: "a", Files: []*clusterpb.RuleFile{{Namespace: "f", Text: "x", Rules: 1, AlertingRules: 1}}})
	}
	return b.State(), healths
}

// incidentCases has patterns for an Incident's cause, first command, consequences and last resort.
var incidentCases = map[string]struct {
	cluster failedCluster
	want    [4]string
	tenant  Disruption
}{
	"one of three": {
		failedCluster{nodes: 3, down: "n3", leader: "n1"},
		[4]string{"^n3 is not responding$", "start", "^Writes and queries continue", "remove n3"},
		Disruption{},
	},
	"two of three": {
		failedCluster{nodes: 3, down: "n2 n3"},
		[4]string{"^n2, n3 are not responding, so there is no leader$", "start", "get 503.*Queries fail.*No new alerts", "recover"},
		Disruption{true, true, "stopped"},
	},
	"three of five, without rules": {
		failedCluster{nodes: 5, down: "n3 n4 n5", noRules: true},
		[4]string{"^n3, n4, n5 are not responding, so", "start", `^Writes to \d+ of.*partial results. Tenants.*changed.$`, "recover"},
		Disruption{true, true, ""},
	},
	"two of five": {
		failedCluster{nodes: 5, down: "n4 n5", leader: "n1"},
		[4]string{"^n4, n5 are not responding$", "start", "get 503, which affects a.*No new alerts are sent for a,", "remove NODE"},
		Disruption{true, true, "unreliable"},
	},
	"full disks": {
		failedCluster{nodes: 3, full: "n2 n3", leader: "n1"},
		[4]string{"^n2, n3 refuse samples$", "verify", "get 503.*Queries continue. Alerts for a may be late", "^$"},
		Disruption{true, false, "unreliable"},
	},
	"cut off from the leader": {
		failedCluster{nodes: 3, down: "n3", ledPeer: "n2"},
		[4]string{"^n1 is cut off", "status", "^On n1.*n2 has a leader", "^$"},
		Disruption{false, true, "unreliable"},
	},
	"cut off from all": {
		failedCluster{nodes: 3, down: "n2 n3", dialError: "timed out"},
		[4]string{"or n1 is cut off$", "start", "may be working normally", "recover"},
		Disruption{true, true, "stopped"},
	},
	"an election": {
		failedCluster{nodes: 3},
		[4]string{"^no leader is elected yet$", "status", "^Writes continue", "^$"},
		Disruption{false, true, "stopped"},
	},
	"a rolled-back voter": {
		failedCluster{nodes: 3, down: "n3", rolledBack: "n2"},
		[4]string{"^n3 is not responding; n2 cannot vote", "start", "Queries fail", "recover"},
		Disruption{false, true, "stopped"},
	},
}

func TestAnIncidentBeginsWithItsCause(t *testing.T) {
	for name, c := range incidentCases {
		t.Run(name, func(t *testing.T) {
			st, healths := c.cluster.build(t)
			o := statusOf(st, healths, c.cluster.leader, c.cluster.WhyNoLeader(), nil, time.Now())
			in := o.Incident
			require.NotNil(t, in)
			for i, got := range []string{in.Cause, in.Next[0].Command, strings.Join(in.Consequences, " "), cmp.Or(in.LastResort, &Step{}).Command} {
				require.Regexp(t, c.want[i], got)
			}
			require.Equal(t, c.tenant != Disruption{}, in.Outage)
			require.NotRegexp(t, "recover|--force", fmt.Sprint(in.Next))
			for i, node := range strings.Fields(c.cluster.down) {
				require.Contains(t, o.Problems[i], node+" has not responded")
			}
			require.Equal(t, &c.tenant, DisruptionOf(c.cluster, st, st.Tenant("a"), healths))
		})
	}
}

func TestOtherFaultsAreNoIncident(t *testing.T) {
	c := failedCluster{nodes: 3, leader: "n1"}
	st, healths := c.build(t)
	require.Nil(t, statusOf(st, healths, "n1", nil, nil, time.Now()).Incident)
	require.Nil(t, DisruptionOf(c, st, st.Tenant("a"), healths))
	require.Nil(t, statusOf(st, healths, "n1", errors.New("the control state differs"), nil, time.Now()).Incident)

	st, healths = failedCluster{nodes: 3, down: "n2 n3"}.build(t)
	removed := statusOf(st, healths, "", &state.DismissedError{}, nil, time.Now())
	require.Nil(t, removed.Incident)
	require.Contains(t, removed.Problems[0], "no longer a cluster member")
}

func TestWithoutALeaderAQuietNonVoterIsNotBlamed(t *testing.T) {
	voters := []cluster.Voter{{Name: "n1"}, {Name: "n2", Missing: true}, {Name: "n3", Missing: true}}
	for _, c := range []struct {
		asked, want string
		silentMS    int64
	}{{"n1", "^n2, n3 are", 4000}, {"n1", "^n2, n3, n4 are", 60_000}, {"n5", "^n2, n3 are", 60_000}} {
		st, healths := failedCluster{nodes: 5, down: "n2 n3"}.build(t)
		healths[3].Role = state.RoleNonVoter
		healths[4].Role = state.RoleNonVoter
		healths[3].LastContactMs = c.silentMS
		o := statusOf(st, healths, "", &cluster.NoLeaderError{Node: c.asked, Voters: voters}, nil, time.Now())
		require.Regexp(t, c.want, o.Incident.Cause)
	}
}
