package server

import (
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/muster-metrics/muster/api/listener"
	"github.com/muster-metrics/muster/api/manual"
	"github.com/muster-metrics/muster/api/ports"
	"github.com/muster-metrics/muster/api/reports"
	"github.com/muster-metrics/muster/api/store"
	"github.com/muster-metrics/muster/api/trust"
	"github.com/muster-metrics/muster/cluster/repair"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ingest"
	"github.com/muster-metrics/muster/ingest/admit"
)

// SocketName is the name of the Unix socket in the data directory. It serves the operator API,
// without a token, to the user that the node runs as.
const SocketName = "muster.sock"

// Addresses returns the addresses that the node listens on.
func (n *Node) Addresses() ports.Addresses { return n.ports.Addresses() }

// GRPCServers returns the gRPC servers of the store port and the member port.
func (n *Node) GRPCServers() (store, members *grpc.Server) { return n.ports.GRPCServers() }

// newPorts builds the node's ports without binding them.
func (n *Node) newPorts() *ports.Ports {
	c := n.cfg
	return ports.New(ports.Config{
		Node:          c.Name,
		Advertise:     c.Advertise,
		AdvertisePort: c.AdvertisePort,
		Write:         c.Write,
		HTTP:          c.HTTP,
		GRPC:          c.GRPC,
		Peer:          c.Peer,
		OTLP:          c.OTLP,
		Socket:        n.DataDir.Join(SocketName),
		WebConfig:     c.WebConfig,
		StoreTLS:      c.StoreTLS,
		State:         func() *state.State { return n.Cluster.State() },
		Now:           n.now,
		Log:           n.log,
		Reg:           n.Reg,
	}, n.Door)
}

// newTrust builds the check of clients' addresses.
func (n *Node) newTrust() {
	machine, _ := os.Hostname() // without it, the node's other names still work
	n.trust = trust.New(trust.Config{
		State:   func() *state.State { return n.Cluster.State() },
		Names:   []string{n.cfg.Name, n.cfg.Advertise, machine},
		Initial: n.cfg.TrustedNetworks,
		File:    n.DataDir.Join("plain-tokens.json"),
		Log:     n.component("trust"),
	})
}

// attachServices connects the components to the ports.
func (n *Node) attachServices() {
	senders := reports.NewSenders(n.members, n.Cluster.State, writeStats{n.ingest.Account})
	n.ports.Attach(ports.Services{
		Write:        manual.Serve(n.Ready.closeIfWithdrawn(n.writeRoutes(senders))),
		Operator:     manual.Serve(n.operatorRoutes(senders)),
		Members:      n.newMemberServer(),
		NewStore:     n.newStoreServer,
		Uncompressed: ingest.WithDecodedBody,
		TLSFailed:    n.ingest.Account.TLSFailed,
	})
}

// memberWorkers is the number of goroutines that keep their grown stacks between calls. Further calls start their own.
const memberWorkers = 16

// newMemberServer builds the gRPC server that other members call.
func (n *Node) newMemberServer() *grpc.Server {
	s := grpc.NewServer(append(n.Door.ServerOptions(), grpc.NumStreamWorkers(memberWorkers))...)
	n.Cluster.RegisterControl(s)
	n.ingest.RegisterReplication(s)
	n.reader.Register(s)
	repair.NewServer(n.Cluster.State, n.TSDB, n.watermarks, n.missed, n.Custodian.Kept).WithBucket(n.shippedRanges().ServedFrom).Register(s)
	n.members.Register(s)
	return s
}

// newStoreServer builds the gRPC server that serves the Thanos StoreAPI and accepts writes forwarded
// by Thanos routers. A forwarded write has the same size limit as a decompressed write on the write
// port.
func (n *Node) newStoreServer(opts []grpc.ServerOption) *grpc.Server {
	limits := admit.Config{MaxDecodedBytes: n.cfg.MaxDecodedBytes, MemoryBudget: n.cfg.MemoryBudget}.WithDefaults()
	if n.cfg.StoreTLS.Mode == "off" {
		opts = append(opts, n.trust.PlainServerOptions()...)
	}
	opts = append(opts,
		// Close the connections of clients that never complete the handshake or have disappeared.
		grpc.ConnectionTimeout(listener.FirstByteTimeout), grpc.KeepaliveParams(keepalive.ServerParameters{Time: time.Minute, Timeout: listener.FirstByteTimeout}),
		grpc.MaxRecvMsgSize(int(limits.MaxDecodedBytes)), grpc.InTapHandle(n.ingest.TapWrites))
	s := store.NewServer(append(store.CallMetrics(n.Reg), opts...)...)
	n.store.Register(s)
	n.ingest.RegisterThanosStore(s, n.authorizeRouter)
	return s
}
