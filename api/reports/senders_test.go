package reports

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/fanout"
)

func TestASenderBehindALoadBalancerIsListedOnce(t *testing.T) {
	at := time.Unix(1_800_000_000, 0)
	one := func(node, from, protocol string, rate float64, last time.Time) admin.Sender {
		return admin.Sender{Tenant: "a", From: from, Client: "c", Protocol: protocol, Nodes: []string{node}, SamplesPerSecond: rate, Refused: 1, Last: last}
	}
	answers := []fanout.Response[memberSenders]{
		{Node: "n1", Body: memberSenders{[]admin.Sender{one("n1", "x", "remote write 1.0", 5, at), one("n1", "y", "OTLP", 7, at)}, 2}},
		{Node: "n2", Body: memberSenders{[]admin.Sender{one("n2", "x", "remote write 2.0", 5, at.Add(time.Second))}, 1}},
		{Node: "n3"},
	}
	both := one("n1", "x", "remote write 2.0", 10, at.Add(time.Second))
	both.Nodes, both.Refused = []string{"n1", "n2"}, 2
	want := admin.Senders{Senders: []admin.Sender{both, one("n1", "y", "OTLP", 7, at)}, Total: 2, Missing: []string{"n4"}}
	require.Equal(t, want, mergeSenders(answers, 100, []string{"n4"}))
	want.Senders = want.Senders[:1]
	require.Equal(t, want, mergeSenders(answers, 1, []string{"n4"}))
	require.Equal(t, admin.Senders{Senders: []admin.Sender{}, Missing: []string{}}, mergeSenders(nil, 1, nil))
}
