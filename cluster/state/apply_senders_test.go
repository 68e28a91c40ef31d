package state

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
)

func TestHAOptionsComeFromTheTenantThenFromTheDefaults(t *testing.T) {
	h := newCluster(t, 1, 1)
	with := func(own *clusterpb.HAOptions) *sendergroup.Options {
		h.do(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Ha: own}})
		return h.state.HA(h.state.Tenant("a"))
	}
	require.Nil(t, with(nil))
	require.Equal(t, &sendergroup.Options{ReplicaLabel: "__replica__", ClusterLabels: []string{"cluster"}, Failover: 30 * time.Second, MaxGroups: 10_000}, with(&clusterpb.HAOptions{}))
	settings := copyOf(h.state.Settings())
	settings.TenantDefaults = &clusterpb.TenantSpec{Ha: &clusterpb.HAOptions{ReplicaLabel: new("replica"), FailoverMs: new(minute)}}
	h.do(&clusterpb.PutSettings{Settings: settings})
	require.Equal(t, time.Minute, with(nil).Failover)
	require.Nil(t, with(&clusterpb.HAOptions{Enabled: new(false)}))
	require.Equal(t, &sendergroup.Options{ReplicaLabel: "replica", ClusterLabels: []string{"cluster"}, Failover: time.Second, MaxGroups: 10_000}, with(&clusterpb.HAOptions{FailoverMs: new(second)}))

	for field, bad := range map[string][]*clusterpb.HAOptions{
		"ha.replica_label":  {{ReplicaLabel: new("")}, {ReplicaLabel: new("__name__")}, {ReplicaLabel: new("a b")}},
		"ha.cluster_labels": {{ClusterLabels: []string{"a", "a"}}, {ClusterLabels: strings.Fields("a b c d e f g h i")}},
		"ha.failover":       {{FailoverMs: new(int64(0))}, {FailoverMs: new(Day)}},
		"ha":                {{ReplicaLabel: new("cluster")}, {ClusterLabels: []string{"replica"}}},
		"ha.max_groups":     {{MaxGroups: new(int64(0))}},
	} {
		for _, o := range bad {
			h.refused(clusterpb.Refusal_INVALID, field, &clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Ha: o}})
		}
	}
	with(&clusterpb.HAOptions{ClusterLabels: []string{"site"}})
	settings.TenantDefaults.Ha.ReplicaLabel = new("site")
	h.refused(clusterpb.Refusal_INVALID, "tenant_defaults.ha", &clusterpb.PutSettings{Settings: settings})
}

func TestSendersAreChosen(t *testing.T) {
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Ha: &clusterpb.HAOptions{MaxGroups: new(int64(2))}}})
	before, events := h.state, len(h.state.Events(0))
	choice := func(group, preferred, previous string) *clusterpb.SenderChoice {
		return &clusterpb.SenderChoice{
			Tenant: "a", Incarnation: before.Tenant("a").GetIncarnation(), Group: group, Preferred: preferred, Previous: previous, Reason: clusterpb.ChoiceReason_CHOICE_LAG,
		}
	}
	choose := func(choices ...*clusterpb.SenderChoice) (groups []string) {
		h.do(&clusterpb.ChooseSenders{Choices: choices})
		h.state.WalkSenderGroups(h.now, func(_ *clusterpb.Tenant, g *clusterpb.SenderGroup) {
			groups = append(groups, fmt.Sprint(g.GetName(), ":", g.GetPreferred(), ":", sendergroup.ReasonText(g.GetReason())))
		})
		return groups
	}
	require.Equal(t, []string{"eu:a:first", "us:x:first"}, choose(choice("us", "x", ""), choice("eu", "a", ""), choice("eu", "b", ""), choice("third", "a", "")))
	require.Equal(t, []string{"eu:b:lag", "us:x:first"}, choose(choice("eu", "b", "a"), choice("eu", "c", "a")))
	ofAnother := choice("eu", "a", "b")
	ofAnother.Incarnation++
	require.Equal(t, []string{"eu:b:lag", "us:x:first"}, choose(ofAnother))

	h.now += 13 * hour
	choose(choice("eu", "a", ""))
	h.now += 13 * hour
	require.Equal(t, []string{"eu:b:lag", "third:a:first"}, choose(choice("third", "a", "")))

	h.refused(clusterpb.Refusal_INVALID, "choices", &clusterpb.ChooseSenders{Choices: []*clusterpb.SenderChoice{choice(strings.Repeat("x", 257), "a", "")}})
	require.Empty(t, before.Tenant("a").GetSenderGroups())
	require.Equal(t, before.Tenant("a").GetVersion(), h.state.Tenant("a").GetVersion())
	require.Len(t, h.state.Events(0), events)

	var snapshot bytes.Buffer
	_, err := h.state.WriteTo(&snapshot)
	require.NoError(t, err)
	read, err := ReadState(&snapshot)
	require.NoError(t, err)
	require.Len(t, read.Tenant("a").GetSenderGroups(), 2)
}

func TestTheTimeOfAGroupsFillsOnlyRises(t *testing.T) {
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.RaiseVersion{Version: 4})
	h.do(&clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Ha: &clusterpb.HAOptions{}}})
	fill := func(sender string, until int64) *clusterpb.ChooseSenders {
		return &clusterpb.ChooseSenders{Choices: []*clusterpb.SenderChoice{
			{Tenant: "a", Incarnation: h.state.Tenant("a").GetIncarnation(), Group: "eu", Preferred: sender, FilledUntilMs: until},
		}}
	}
	h.do(&clusterpb.RaiseVersion{Version: 5})
	h.do(fill("one", 0))
	h.do(fill("two", 7))
	h.do(fill("two", 5))
	g := h.state.Tenant("a").GetSenderGroups()[0]
	require.Equal(t, "one", g.GetPreferred())
	require.EqualValues(t, 7, g.GetFilledUntilMs())
}
