package entry

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/cluster/certs"
	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/roster"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Cluster is the part of a cluster member that Service needs to admit nodes.
type Cluster interface {
	Barrier(ctx context.Context) (uint64, error)
	Propose(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error)
	Time() time.Time
}

// Service serves the join protocol (join/1) on the member port. Any member can admit a node, by
// proposing it to the leader. Callers need no valid certificate; they are authorized by a token or
// an expired certificate.
type Service struct {
	clusterpb.UnimplementedJoinServer
	Name    string
	Version string // release version of this binary
	Timing  timing.Timing
	Log     *slog.Logger
	Door    *door.Door
	Raft    *consensus.Host
	Members *roster.Members
	Certs   *certs.Keeper
	Cluster Cluster

	limiter  joinLimiter
	renewals joinLimiter // rate limit for renewals of expired certificates
	refused  refusedJoins
	server   *grpc.Server
}

// Start serves until Stop is called or the door closes.
func (s *Service) Start(crew *timing.Group) {
	s.limiter, s.renewals = newJoinLimiter(), newJoinLimiter()
	s.server = grpc.NewServer(s.Door.JoinServerOptions()...)
	clusterpb.RegisterJoinServer(s.server, s)
	listener := s.Door.Listener(door.ProtocolJoin)
	crew.Go(func() {
		if err := s.server.Serve(listener); err != nil && s.Raft.Ctx.Err() == nil {
			s.Log.Warn("join service stopped; nodes cannot join through this node until it restarts", "err", err)
		}
	})
}

// Stop stops the service and cancels its calls. It does nothing before Start.
func (s *Service) Stop() {
	if s.server != nil {
		s.server.Stop()
	}
}

// Greet reports to a node whether it is still a member, and returns the members' addresses.
func (s *Service) Greet(ctx context.Context, r *clusterpb.GreetRequest) (*clusterpb.GreetResponse, error) {
	return s.Members.AnswerGreeting(ctx, r)
}

// Join checks the token and that the new node is reachable at its advertised address, and then
// makes it a member. A refusal is returned in the response, not as an error.
func (s *Service) Join(ctx context.Context, r *clusterpb.JoinRequest) (*clusterpb.JoinResponse, error) {
	if s.token(r.GetToken()) == nil {
		if err := s.limiter.Wait(ctx); err != nil {
			return nil, status.FromContextError(err).Err()
		}
	}
	answer, refusal, err := s.Admit(ctx, r)
	switch {
	case errors.Is(err, consensus.ErrNoLeader):
		refusal = state.Refuse(clusterpb.Refusal_NO_LEADER, "", "%s", err.Error())
	case errors.Is(err, consensus.ErrUnknownOutcome):
		refusal = state.Refuse(clusterpb.Refusal_UNKNOWN_OUTCOME, "", "the cluster did not respond in time: join again with the same token")
	case err != nil:
		s.Log.Warn("admitting a node failed", "node", state.Quote(r.GetName()), "err", err)
		refusal = state.Refuse(clusterpb.Refusal_UNKNOWN_OUTCOME, "", "%s could not admit the node: check its log, then join again with the same token", s.Name)
	}
	if refusal != nil {
		s.Log.Info("join refused", "node", state.Quote(r.GetName()), "reason", refusal.GetMessage())
		return &clusterpb.JoinResponse{Refusal: refusal}, nil
	}
	return answer, nil
}

// Admit makes a node a member and obtains its certificate, or returns a refusal.
func (s *Service) Admit(ctx context.Context, r *clusterpb.JoinRequest) (*clusterpb.JoinResponse, *clusterpb.Refusal, error) {
	ctx, cancel := context.WithTimeout(ctx, s.Timing.Ask)
	defer cancel()
	if err := s.Members.Dismissal(); err != nil {
		return nil, state.Refuse(clusterpb.Refusal_DENIED, "address", "%v: join through a member", err), nil
	}
	token := s.token(r.GetToken()).GetId()
	if s.refused.Has(s.Raft.State().Revision(), token) {
		if _, refusal := s.check(ctx, r); refusal != nil {
			return nil, refusal, nil
		}
	}
	// Catch up first, because the token may have just been created on another node.
	if _, err := s.Cluster.Barrier(ctx); err != nil {
		return nil, nil, err
	}
	cmd, refusal := s.check(ctx, r)
	if refusal != nil {
		s.refused.Add(s.Raft.State().Revision(), token)
		return nil, refusal, nil
	}
	if refusal, err := s.addMember(ctx, cmd); refusal != nil || err != nil {
		return nil, refusal, err
	}
	if cmd.GetAddMember().GetResetControlState() {
		if err := s.awaitServerRemoved(ctx, r.GetName()); err != nil {
			return nil, nil, err
		}
	}
	chain, err := s.Certs.RequestSigned(ctx, &clusterpb.RenewRequest{Csr: r.GetCsr()})
	if err != nil {
		return nil, nil, err
	}
	st := s.Raft.State()
	return &clusterpb.JoinResponse{
		Certificate: chain, CaCertificates: st.Cluster().GetCaCertificates(),
		ClusterId: st.Cluster().GetId(), ClusterName: st.Cluster().GetName(),
		Member: st.Member(r.GetName()), Members: st.Members(), ClusterIncarnation: st.Cluster().GetIncarnation(),
	}, nil, nil
}

// check returns the command that adds the new node, or a refusal if the local state rejects it or
// the node is unreachable.
func (s *Service) check(ctx context.Context, r *clusterpb.JoinRequest) (*clusterpb.Command, *clusterpb.Refusal) {
	cmd, refusal := s.command(s.Raft.State(), r)
	if refusal == nil {
		refusal = s.checkReachable(ctx, r, cmd.GetAddMember().GetMember().GetKeyHash())
	}
	return cmd, refusal
}

// addMember commits the new member. If the member replaces a node that has just stopped, addMember
// retries until the leader has noticed the stop.
func (s *Service) addMember(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.Refusal, error) {
	deadline := time.Now().Add(2*s.Timing.Fresh + s.Timing.Report)
	for {
		made, err := s.Cluster.Propose(ctx, cmd)
		if err != nil {
			return nil, err
		}
		refusal := made.GetRefusal()
		if refusal.GetKind() != clusterpb.Refusal_UNSAFE || refusal.GetField() != state.FieldReplace || time.Now().After(deadline) {
			return refusal, nil
		}
		if s.Raft.Pause(ctx) != nil {
			return refusal, nil //nolint:nilerr // the refusal is a valid response, and there is no time left to retry
		}
	}
}

// command builds the command that adds the new node, or returns a refusal.
func (s *Service) command(st *state.State, r *clusterpb.JoinRequest) (*clusterpb.Command, *clusterpb.Refusal) {
	denied := func(format string, args ...any) (*clusterpb.Command, *clusterpb.Refusal) {
		return nil, state.Refuse(clusterpb.Refusal_DENIED, "token", format, args...)
	}
	token, err := pki.ParseClusterToken(r.GetToken())
	if err != nil {
		return denied("%v", err)
	}
	if refusal := s.checkVersion(st, r); refusal != nil {
		return nil, refusal
	}
	known := st.TokenByHash(token.Hash())
	if known == nil {
		return denied("token %s is unknown: it was revoked, has expired, or was not copied completely; create another with `muster token create --role node`", state.Quote(token.ID))
	}
	req, err := pki.ParseRequest(r.GetCsr())
	if err != nil {
		return nil, state.Invalid("csr", "%v", err)
	}
	if refusal := checkHeldState(st, r); refusal != nil {
		return nil, refusal
	}
	for _, m := range st.Members() {
		if m.GetAddress() == r.GetAddress() && m.GetName() != r.GetName() {
			return nil, state.Invalid("address", "%s is the address of %s already: see --advertise-address", state.Quote(r.GetAddress()), m.GetName())
		}
	}
	cmd := &clusterpb.Command{
		Actor: "token " + known.GetId(), Source: r.GetAddress(), TimeMs: max(s.Cluster.Time().UnixMilli(), 0),
		Change: &clusterpb.Command_AddMember{AddMember: &clusterpb.AddMember{
			Member: &clusterpb.Member{
				Name: r.GetName(), Address: r.GetAddress(), Zone: r.GetZone(), Weight: r.GetWeight(), KeyHash: req.KeyHash(),
				HttpAddress: r.GetHttpAddress(), WriteAddress: r.GetWriteAddress(), StoreAddress: r.GetStoreAddress(),
			},
			StoreId: r.GetStoreId(), Replace: r.GetReplace(), TokenId: known.GetId(), ResetControlState: resetsControlState(st, r),
		}},
	}
	// Apply the command as a dry run, so that an invalid join is refused before the new node is
	// dialed.
	_, res := st.Apply(st.Revision()+1, cmd)
	return cmd, res.Refusal
}

// checkVersion refuses a node that does not support the cluster's version.
func (s *Service) checkVersion(st *state.State, r *clusterpb.JoinRequest) *clusterpb.Refusal {
	theirs := state.ReportedVersions(r.GetClusterVersionMin(), r.GetClusterVersionMax())
	if theirs.Supports(st.Version()) {
		return nil
	}
	want := "newer"
	if theirs.Newest > st.Version() {
		want = "older"
	}
	return state.Unsafe("version", "node %s (muster %s) supports cluster version %s, this cluster uses %d: start it with %s software; %s runs muster %s",
		state.Quote(r.GetName()), state.Quote(r.GetVersion()), theirs, st.Version(), want, s.Name, s.Version)
}

// checkHeldState checks a node that has control state from an earlier membership. It refuses the
// node if it would bring another cluster's samples, or if its state is newer than this cluster's.
func checkHeldState(st *state.State, r *clusterpb.JoinRequest) *clusterpb.Refusal {
	c, id := st.Cluster(), r.GetHeldClusterId()
	switch reset := r.GetResetControlState(); {
	case id == "":
		return nil
	case !reset && (id != c.GetId() || r.GetHeldIncarnation() != c.GetIncarnation()):
		return state.Refuse(clusterpb.Refusal_EXISTS, state.FieldReset, "this node holds control state of incarnation %d, the cluster %s is at %d; its samples are not affected. To join again, repeat with --reset-control-state, which moves raft to raft.bak-<time>",
			r.GetHeldIncarnation(), c.GetName(), c.GetIncarnation())
	case reset && id != c.GetId():
		return state.Refuse(clusterpb.Refusal_EXISTS, state.FieldReset, "this node's samples belong to another cluster (%s) and would be mixed with the samples of %s (%s): start it with an empty --data-dir; the samples stay in the old directory",
			state.Quote(id), c.GetName(), c.GetId())
	case reset && r.GetHeldRevision() > st.Revision():
		return state.Unsafe(state.FieldReset, "this node has revision %d, the cluster %s is at %d: the cluster was recovered from an older state; compare both with `muster cluster recover --plan`",
			r.GetHeldRevision(), c.GetName(), st.Revision())
	}
	return nil
}

// resetsControlState reports whether a member is rejoining without its previous control state: it
// requests a reset, or it has no state although it was active.
func resetsControlState(st *state.State, r *clusterpb.JoinRequest) bool {
	m := st.Member(r.GetName())
	return r.GetResetControlState() || r.GetHeldClusterId() == "" && m != nil && m.GetState() != clusterpb.MemberState_JOINING
}

// checkReachable dials the new node at its advertised address and verifies that the peer holds the
// key from the certificate request.
func (s *Service) checkReachable(ctx context.Context, r *clusterpb.JoinRequest, keyHash []byte) *clusterpb.Refusal {
	err := door.ProbeKey(ctx, r.GetAddress(), keyHash)
	if err == nil {
		return nil
	}
	name, self, hint := state.Truncate(r.GetName(), 64), s.Name, "start %s with an --advertise-address at which %s can reach it"
	if !errors.Is(err, door.ErrOtherNode) {
		hint += ", and allow its --peer.address through the firewall"
	}
	return state.Unsafe("address", "%s has reached %s, but %s cannot reach %s back at %s: %v. Nothing was changed: "+hint+", then join again with the same token",
		name, self, self, name, state.Quote(r.GetAddress()), err, name, self)
}

// awaitServerRemoved waits until the committed Raft configuration no longer contains the server ID
// that a member had before it reset its control state. Until then, Raft may still rely on its old
// log and vote.
func (s *Service) awaitServerRemoved(ctx context.Context, name string) error {
	for {
		if s.isOnlyServer(name) {
			// The Raft configuration without the former server ID may be uncommitted, so wait for a
			// barrier and check again.
			if _, err := s.Cluster.Barrier(ctx); err != nil {
				return err
			}
			if s.isOnlyServer(name) {
				return nil
			}
		}
		if err := s.Raft.Pause(ctx); err != nil {
			return fmt.Errorf("%w: the raft configuration still contains the previous server of %s", consensus.ErrUnknownOutcome, name)
		}
	}
}

// isOnlyServer reports whether the Raft configuration contains no former server ID of the member.
func (s *Service) isOnlyServer(name string) bool {
	e, st := s.Raft.Engine(), s.Raft.State()
	m := st.Member(name)
	if e == nil || m == nil {
		return false
	}
	for _, server := range e.Servers() {
		if raftdir.NodeName(server.ID) == name && server.ID != raftdir.ServerIDOf(st, m) {
			return false
		}
	}
	return true
}

// token looks up a token in this node's state without checking its validity. It returns nil for an
// unknown token.
func (s *Service) token(text string) *clusterpb.Token {
	token, err := pki.ParseClusterToken(text)
	if err != nil {
		return nil
	}
	return s.Raft.State().TokenByHash(token.Hash())
}

// unknownCallEvery is the minimum interval between calls that have neither a known token nor a
// valid certificate.
const unknownCallEvery = 100 * time.Millisecond

// joinLimiter serializes and delays unauthenticated calls. Each call may cost a log line and a Raft
// entry, and anybody who can reach the member port can call.
type joinLimiter chan struct{}

func newJoinLimiter() joinLimiter { return make(joinLimiter, 1) }

// Wait blocks until the caller may proceed or ctx is done.
func (l joinLimiter) Wait(ctx context.Context) error {
	select {
	case l <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-l }()
	select {
	case <-time.After(unknownCallEvery):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// refusedJoins caches the tokens whose joins were refused at the current revision. A waiting node
// retries every few seconds. While the state is unchanged, it can be refused without a Raft
// barrier, which would add a log entry. The zero value is empty.
type refusedJoins struct {
	mu       sync.Mutex
	revision uint64
	tokens   map[string]bool // set of token IDs
}

// Has reports whether a join with the token was refused at this revision.
func (j *refusedJoins) Has(revision uint64, token string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.revision == revision && j.tokens[token]
}

// Add records that a join with the token was refused at this revision. Unknown tokens, whose ID is
// empty, are not recorded because their number is unbounded.
func (j *refusedJoins) Add(revision uint64, token string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.tokens == nil || j.revision != revision {
		j.revision, j.tokens = revision, map[string]bool{}
	}
	if token != "" {
		j.tokens[token] = true
	}
}
