package roster

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// AnswerGreeting handles the Greet RPC, with which a node that has a cluster certificate checks
// whether it is still a member. Members also exchange all known addresses, so that they can find
// each other after every address has changed.
func (m *Members) AnswerGreeting(ctx context.Context, r *clusterpb.GreetRequest) (*clusterpb.GreetResponse, error) {
	id, keyHash, ok := door.JoinCaller(ctx)
	dismissed := m.Dismissal()
	switch caller := r.GetCaller(); {
	case !ok:
		return nil, status.Error(codes.PermissionDenied, "a node certificate is required")
	case caller.GetNode() != id.Name || caller.GetIncarnation() != id.Incarnation:
		return nil, status.Errorf(codes.PermissionDenied, "node %s identified itself as %s", id.Name, state.Quote(caller.GetNode()))
	case dismissed != nil:
		return nil, status.Error(codes.FailedPrecondition, dismissed.Error())
	}
	st := m.Raft.State()
	answer := &clusterpb.GreetResponse{Me: m.Announcement(), ClusterIncarnation: st.Cluster().GetIncarnation()}
	answer.Dismissal = st.Dismissal(state.Credential{
		Name: id.Name, Incarnation: id.Incarnation, KeyHash: keyHash, Store: r.GetStoreId(), Cluster: r.GetClusterIncarnation(),
	})
	if answer.Dismissal != nil || m.Authorize(id.Name, id.Incarnation, keyHash) != nil {
		return answer, nil //nolint:nilerr // an unauthorized node learns only whether it is no longer a member, and gets no addresses
	}
	known, now := append(slices.Clone(r.GetKnown()), r.GetCaller()), time.Now()
	if m.Sightings.Directories.Heard(id.Name, now, m.Timing.Fresh) { // the node is already live, so ignore the caller's address: it may be running on a copy of the node's data directory
		known = slices.DeleteFunc(known, func(a *clusterpb.Announcement) bool { return a.GetNode() == id.Name })
	}
	m.Learn(known)
	m.Sightings.Saw(id.Name, now)
	answer.Known = m.addresses.Announcements()
	return answer, nil
}

// Greet asks the member at an address whether this node is still a member, and for the other
// members' addresses.
func (m *Members) Greet(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, timing.ContactTimeout)
	defer cancel()
	g, err := m.Door.DialAny(ctx, address, func(name string, keyHash []byte) bool {
		return bytes.Equal(m.Raft.State().Member(name).GetKeyHash(), keyHash)
	})
	m.recordOtherCluster(address, err)
	if err != nil {
		return err
	}
	defer g.Close()
	mine := m.Raft.State().Cluster().GetIncarnation()
	answer, err := clusterpb.NewJoinClient(g).Greet(ctx, &clusterpb.GreetRequest{
		Caller: m.Announcement(), StoreId: m.StoreID[:], ClusterIncarnation: mine, Known: m.addresses.Announcements(),
	})
	if err != nil {
		return fmt.Errorf("greet %s at %s: %w", g.Peer.Name, address, err)
	}
	// Do not trust a response from a removed node.
	if err := m.Authorize(g.Peer.Name, g.Peer.Incarnation, g.KeyHash); err != nil || answer.GetClusterIncarnation() < mine {
		return fmt.Errorf("greet %s at %s: untrusted response: %w", g.Peer.Name, address, err)
	}
	if d := answer.GetDismissal(); d != nil {
		m.Dismiss(d, g.Peer.Name)
		return nil
	}
	m.Sightings.Saw(g.Peer.Name, time.Now())
	m.Learn(append(answer.GetKnown(), answer.GetMe()))
	return nil
}
