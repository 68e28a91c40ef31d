package consensus

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/timing"
)

const (
	raftTimeout = 3 * time.Second // of an RPC; it also limits how long a hung peer delays a transfer
	raftPool    = 3               // idle connections kept per peer
	// raftInFlight is 1, which disables pipelining. A leader that hears of a newer term
	// from a follower stops reading the pipeline's answers. If the pipeline is full then,
	// its sender never ends, and neither does Shutdown (v1.7.3). Entries are sent in
	// batches anyway, and changes are few.
	raftInFlight = 1
	// raftRepeat is the pause before entries are sent again to a server that has not answered.
	raftRepeat = 200 * time.Millisecond
	// idleCheckInterval is how often unused connections are closed.
	idleCheckInterval = time.Minute
	// transferTime is longer than Raft tries to hand the leadership over.
	transferTime = 30 * time.Second
)

// transport is Raft's transport over the member door. It dials servers by their id: the
// door finds the node's address and checks its certificate, so a node may move without a
// change of Raft's configuration. A node that has given up its log and its vote is another
// server, with another id: requests for the former one, such as those for its vote, do not
// reach it.
//
// It embeds *raft.NetworkTransport, because Raft looks for more interfaces than
// raft.Transport; without WithPreVote a node that comes back would depose a
// healthy leader.
type transport struct {
	*raft.NetworkTransport // sends requests
	// inbound receives requests. It is separate, because the library can close its idle
	// connections only together with the inbound ones.
	inbound *raft.NetworkTransport
	door    *door.Door
	timing  timing.Timing
	// raft is nil until it runs.
	raft atomic.Pointer[raft.Raft]
	// transferred is when the last transfer of the leadership began; nil: never.
	transferred atomic.Pointer[time.Time]
}

// mayTalk returns why a server must not exchange messages with others; nil: it may.
type mayTalk func() error

var (
	_ raft.Transport   = (*transport)(nil)
	_ raft.WithPreVote = (*transport)(nil)
	_ raft.WithClose   = (*transport)(nil)
)

// newTransport serves Raft's protocol on the door, for the server with that id.
func newTransport(d *door.Door, local raft.ServerID, may mayTalk, log *slog.Logger) *transport {
	over := func(l net.Listener) *raft.NetworkTransport {
		return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			ServerAddressProvider:   byID{},
			Logger:                  raftdir.NewLogger(log),
			Stream:                  stream{Listener: l, door: d, local: local, may: may},
			MaxPool:                 raftPool,
			Timeout:                 raftTimeout,
			MaxRPCsInFlight:         raftInFlight,
			MsgpackUseNewTimeFormat: true,
		})
	}
	return &transport{NetworkTransport: over(make(noListener)), inbound: over(d.Listener(door.ProtocolRaft)), door: d}
}

// Consumer returns the requests of other servers.
func (t *transport) Consumer() <-chan raft.RPC { return t.inbound.Consumer() }

// closeUnused closes the idle connections of a server that does not lead, and those of a leader
// after a server was removed. The library would keep them forever, with 256 KiB at each end.
// Otherwise a leader keeps its connections: they survive faults that prevent a new dial.
func (t *transport) closeUnused(ctx context.Context) {
	var before []raft.Server
	timing.Every(ctx, t.timing.Interval(idleCheckInterval), func() {
		r := t.raft.Load()
		servers := r.GetConfiguration().Configuration().Servers
		removed := slices.ContainsFunc(before, func(old raft.Server) bool {
			return !slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == old.ID })
		})
		if r.State() != raft.Leader || removed {
			t.CloseStreams()
		}
		before = servers
	})
}

// SetHeartbeatHandler does nothing, so that heartbeats are handled like all other requests.
// The library's fast path handles them beside Raft's main loop, where they raise the term
// of a deposed leader that has not noticed. That leader then logs its next command under
// its successor's term, and two nodes commit different commands at one index
// (hashicorp/raft#695). The price is that a heartbeat waits for the disk; the election
// timeout allows for that.
func (t *transport) SetHeartbeatHandler(func(raft.RPC)) {}

// AppendEntries repeats a request until the server answers, which to Raft is a slow network. After
// errors Raft would pause for up to ten seconds, in which a node that is back is ready but writes by
// slots that have moved. Heartbeats go beside these requests and fail as usual.
func (t *transport) AppendEntries(id raft.ServerID, at raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	for {
		err := t.NetworkTransport.AppendEntries(id, at, req, resp)
		if err == nil || isHeartbeat(req) || !t.repeats(id, req.Term) {
			return err
		}
		if time.Sleep(t.timing.Interval(raftRepeat)); !t.repeats(id, req.Term) {
			return err
		}
	}
}

func isHeartbeat(req *raft.AppendEntriesRequest) bool {
	return req.PrevLogEntry == 0 && len(req.Entries) == 0 && req.LeaderCommitIndex == 0
}

// repeats says whether this node still leads a server in a term. Nothing is repeated during a transfer:
// that waits for the request, and holds up all changes.
func (t *transport) repeats(id raft.ServerID, term uint64) bool {
	r, transferred := t.raft.Load(), t.transferred.Load()
	if r == nil || r.State() != raft.Leader || r.CurrentTerm() != term || transferred != nil && time.Since(*transferred) < t.timing.Stretch(transferTime) {
		return false
	}
	return slices.ContainsFunc(r.GetConfiguration().Configuration().Servers, func(s raft.Server) bool { return s.ID == id })
}

// transfer hands the leadership over. Raft must not be told so in another way: requests to a server that
// hangs would go on, and a second transfer to it would never end (hashicorp/raft#696).
func (t *transport) transfer(to raft.ServerID) raft.Future {
	now := time.Now()
	t.transferred.Store(&now)
	return t.raft.Load().LeadershipTransferToServer(to, raft.ServerAddress(raftdir.NodeName(to)))
}

// Close closes all connections too: the library leaves idle ones open, and Raft may be
// started again in this process.
func (t *transport) Close() error {
	err := errors.Join(t.NetworkTransport.Close(), t.inbound.Close())
	t.disconnect()
	return err
}

// disconnect closes all connections; Raft dials again if it may.
func (t *transport) disconnect() {
	t.CloseStreams()
	t.inbound.CloseStreams()
	t.door.CloseProtocol(door.ProtocolRaft)
}

// EncodePeer is how this node names itself to others: by the address that it has in Raft's
// configuration, which is its name.
func (t *transport) EncodePeer(id raft.ServerID, _ raft.ServerAddress) []byte {
	return []byte(raftdir.NodeName(id))
}

// byID makes Raft dial servers by their ids instead of the addresses in its configuration.
type byID struct{}

func (byID) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	return raft.ServerAddress(id), nil
}

// stream lets Raft use the member door as its network.
type stream struct {
	net.Listener
	door  *door.Door
	local raft.ServerID
	may   mayTalk
}

// Dial connects to the server with that id, at its node's present address.
func (s stream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if s.may != nil {
		if err := s.may(); err != nil {
			return nil, fmt.Errorf("raft: %w", err)
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	id := raft.ServerID(address)
	conn, err := s.door.DialServer(ctx, door.ProtocolRaft, raftdir.NodeName(id), raftdir.HostName(id))
	if err != nil {
		return nil, fmt.Errorf("raft: %w", err)
	}
	return conn, nil
}

// Accept refuses connections while this server may not talk, and those that are meant for a
// former server of this node.
func (s stream) Accept() (net.Conn, error) {
	for {
		conn, err := s.Listener.Accept()
		if err != nil {
			return nil, err
		}
		c, ok := conn.(*door.Conn)
		if (s.may == nil || s.may() == nil) && (!ok || c.TargetServer() == "" || c.TargetServer() == raftdir.HostName(s.local)) {
			return conn, nil
		}
		_ = conn.Close()
	}
}

// Addr is this node's name: Raft tells it to the others as the leader's address.
func (s stream) Addr() net.Addr { return nodeAddr(raftdir.NodeName(s.local)) }

type nodeAddr string

func (nodeAddr) Network() string  { return "muster" }
func (a nodeAddr) String() string { return string(a) }

// noListener accepts no connection. The library closes it once.
type noListener chan struct{}

func (l noListener) Accept() (net.Conn, error) { <-l; return nil, net.ErrClosed }
func (l noListener) Close() error              { close(l); return nil }
func (noListener) Addr() net.Addr              { return nil }
