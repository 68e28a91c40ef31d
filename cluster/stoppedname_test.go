package cluster

import (
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/entry"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A stopped container's host name no longer resolves. The other node of a two-node cluster still
// accepts all writes, so it must stay ready for the load balancer.
func TestTheSurvivorOfTwoStaysReadyWhenTheOtherNameIsGone(t *testing.T) {
	withBed(t, func(t *testing.T, b *bed) {
		nodes := b.cluster(2, entry.InitRequest{})
		n1, n2 := nodes[0], nodes[1]
		n2.stop()
		require.Empty(t, n1.node.Problems())

		const name = "n2..stopped" // the resolver reports `no such host` without asking a server
		n1.node.members.Learn([]*clusterpb.Announcement{{Node: "n2", Address: name + ":10903", Incarnation: n1.node.State().Member("n2").GetIncarnation(), Stamp: time.Now().Add(time.Hour).UnixNano()}})
		address, _ := n1.node.AddressOf("n2")
		require.Equal(t, name+":10903", address)
		_, err := door.Lookup(n1.ctx(), name)
		var failure *net.DNSError
		require.ErrorAs(t, err, &failure)
		require.True(t, failure.IsNotFound)
		require.Empty(t, n1.node.Problems())
	})
}
