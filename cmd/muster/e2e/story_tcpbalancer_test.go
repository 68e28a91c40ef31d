//go:build integration

package e2e

import (
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// tcpBalancer starts a layer 4 load balancer, like a Kubernetes Service. It assigns each connection
// to a node, starting with the last node.
func (b *bed) tcpBalancer() (address string) {
	b.t.Helper()
	l, err := net.Listen("tcp", b.net+".200:0")
	require.NoError(b.t, err)
	b.t.Cleanup(func() { _ = l.Close() })
	var next atomic.Int64
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			node := b.nodes[len(b.nodes)-1-int(next.Add(1)-1)%len(b.nodes)].cfg.Write
			go func() {
				defer client.Close()
				server, err := net.Dial("tcp", node)
				if err != nil {
					return
				}
				defer server.Close()
				go func() {
					_, _ = io.Copy(server, client)
					_ = server.(*net.TCPConn).CloseWrite()
				}()
				_, _ = io.Copy(client, server)
			}()
		}
	}()
	return l.Addr().String()
}

// Prometheus reuses its connections. If a drained node kept them open, Prometheus would fall behind
// for as long as the node is drained.
func TestPrometheusLeavesADrainedNodeBehindATCPBalancer(t *testing.T) {
	t.Parallel()
	b := slottedBed(t, 3, 3, fewSlots)
	s := newPromSender(t, "a", time.Second)
	s.reload(b.tcpBalancer())
	s.reached(b)
	b.cli(0, "cluster", "drain", "n3")
	for range 5 { // repeat, because each of Prometheus' remote-write shards has its own connection
		s.reached(b)
	}
	require.Zero(t, s.total("prometheus_remote_storage_samples_failed_total"))
}
