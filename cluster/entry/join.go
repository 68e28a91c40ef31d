package entry

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/door"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/raftdir"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// JoinRequest is what `cluster join` asks for.
type JoinRequest struct {
	// Token is a text that `cluster init` or `token create` has shown.
	Token string
	// Address is the member door of any member, host:port.
	Address string
	// Replace gives up the data directory that a member of this node's name had.
	Replace bool
	// Weight of this node; 0: the usual one.
	Weight uint32
	// ResetControlState gives up what this node has of an earlier membership of
	// the same cluster, but for its samples.
	ResetControlState bool
}

// Join makes this node a member and returns when it is active. It may be repeated, also
// after it was cut off: a node that belongs to the token's cluster only waits to be active.
// It wraps ErrExists if this node belongs to another cluster; a *state.RefusedError says why the
// cluster did not let it in.
func (f *Formation) Join(ctx context.Context, r JoinRequest) error {
	token, err := pki.ParseClusterToken(r.Token)
	if err != nil {
		return fmt.Errorf("join: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(f.Raft.Ctx, cancel)()
	if f.isOwnAddress(ctx, r.Address) {
		return fmt.Errorf("join: %s is this node itself: name a member of the cluster", r.Address)
	}
	if err := f.Enter(ctx, r, token); err != nil {
		return fmt.Errorf("join: %w", err)
	}
	return f.awaitActive(ctx)
}

// isOwnAddress reports whether an address leads to this node's member door.
func (f *Formation) isOwnAddress(ctx context.Context, address string) bool {
	host, port, err := net.SplitHostPort(address)
	own, ok := f.Door.Addr().(*net.TCPAddr)
	if err != nil || !ok || port != strconv.Itoa(own.Port) {
		return false
	}
	ips, err := door.Lookup(ctx, host)
	if err != nil {
		return false
	}
	addrs, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(ips, func(ip net.IPAddr) bool {
		return ip.IP.IsLoopback() && (own.IP.IsUnspecified() || own.IP.Equal(ip.IP)) || slices.ContainsFunc(addrs, func(a net.Addr) bool {
			mine, ok := a.(*net.IPNet)
			return ok && !ip.IP.IsLoopback() && mine.IP.Equal(ip.IP) && (own.IP.IsUnspecified() || own.IP.Equal(ip.IP))
		})
	})
}

// CheckJoin does what Join does before it sends the token: it reads the token, looks
// whether this node may join, and whether a member answers at the address that shows the CA
// which the token names. It cannot tell whether the cluster accepts the token: using a token
// binds it to a node.
func (f *Formation) CheckJoin(ctx context.Context, r JoinRequest) error {
	token, err := pki.ParseClusterToken(r.Token)
	if err != nil {
		return fmt.Errorf("join: %w", err)
	}
	f.Raft.Lock()
	if f.Raft.Engine() == nil || !r.ResetControlState {
		err = f.checkNoCluster()
	}
	f.Raft.Unlock()
	if err != nil {
		return fmt.Errorf("join: %w", err)
	}
	conn, err := door.JoinDial(ctx, r.Address, token.CA)
	if err != nil {
		return fmt.Errorf("join: %w", err)
	}
	return conn.Close()
}

// Enter gets this node its certificate and starts Raft, which waits for the leader to call.
func (f *Formation) Enter(ctx context.Context, r JoinRequest, token pki.Token) error {
	f.Raft.Lock()
	defer f.Raft.Unlock()
	if f.Raft.Engine() != nil && r.ResetControlState {
		return f.joinAgain(ctx, r, token)
	}
	expired := false
	if creds := f.Door.Credentials(); creds != nil && f.Raft.Engine() != nil && creds.CAs.Has(token.CA) {
		// It belongs to the token's cluster already, which may have dismissed it meanwhile.
		f.Members.Hint(r.Address)
		if err := f.Members.Greet(ctx, r.Address); err != nil {
			f.Log.Debug("the member at the address of the join request did not answer a greeting", "err", err)
		}
		if err := f.Members.Dismissal(); err != nil {
			return err
		}
		if expired = time.Now().After(creds.Expires()); !expired {
			return nil
		}
	} else if c := f.heldCluster(); c != nil {
		return fmt.Errorf("%w: it holds control state of cluster %s (incarnation %d); its samples are not affected. To join again, repeat with --reset-control-state, which moves raft to raft.bak-<time>",
			ErrExists, c.GetName(), c.GetIncarnation())
	} else if err := f.checkNoCluster(); err != nil {
		return err
	}
	answer, err := f.AskToJoin(ctx, r, token)
	if err != nil {
		return err
	}
	creds, err := f.SaveMembership(answer, token)
	if err != nil {
		return err
	}
	f.Log.Info("joined", "cluster", answer.GetClusterName(), "as", creds.Identity)
	if expired { // it was a member all the time: Raft runs
		f.Door.SetIdentity(creds)
		f.Certs.Recheck.Notify()
		return nil
	}
	return f.start(creds)
}

// heldCluster is the cluster whose control state this node has; nil: none.
func (f *Formation) heldCluster() *clusterpb.Cluster {
	if f.Raft.Engine() == nil {
		return nil
	}
	return f.Raft.State().Cluster()
}

// AskToJoin sends the token to a member, after that has shown the CA that the token names.
func (f *Formation) AskToJoin(ctx context.Context, r JoinRequest, token pki.Token) (*clusterpb.JoinResponse, error) {
	key, err := f.Certs.Dir.Key()
	if err != nil {
		return nil, fmt.Errorf("this node's key: %w", err)
	}
	csr, err := pki.NewRequest(key, f.Name)
	if err != nil {
		return nil, err
	}
	// The member dials this node back before it lets it in, and expects this proof.
	proof, err := key.SelfSigned(f.Name, time.Now())
	if err != nil {
		return nil, err
	}
	defer f.Door.AnswerProbes(proof)()
	conn, err := door.JoinClient(ctx, r.Address, token.CA)
	var mismatch *door.MismatchError
	if errors.As(err, &mismatch) {
		return nil, err
	}
	if err != nil {
		return nil, explainNoAnswer(f.Name, r.Address, err)
	}
	defer conn.Close()
	me, held, revision := f.asMember(nil), f.heldCluster(), uint64(0)
	cluster := held.GetId()
	if held != nil {
		revision = f.Raft.State().Revision()
	} else if creds := f.Door.Credentials(); creds != nil && r.ResetControlState {
		cluster = creds.Identity.Cluster // it has joined and was never sent a state
	}
	answer, err := clusterpb.NewJoinClient(conn).Join(ctx, &clusterpb.JoinRequest{
		ClusterVersionMin: f.Raft.FSM.Versions.Oldest, ClusterVersionMax: f.Raft.FSM.Versions.Newest,
		Token: token.Text(), Csr: csr, Name: me.GetName(), Address: me.GetAddress(), Zone: me.GetZone(),
		HeldClusterId: cluster, HeldIncarnation: held.GetIncarnation(), HeldRevision: revision, ResetControlState: r.ResetControlState,
		StoreId: f.StoreID[:], Replace: r.Replace, Version: f.Version, Weight: r.Weight,
		HttpAddress: me.GetHttpAddress(), WriteAddress: me.GetWriteAddress(), StoreAddress: me.GetStoreAddress(),
	})
	switch {
	case err != nil:
		return nil, fmt.Errorf("ask %s: %w", r.Address, err)
	case answer.GetRefusal().GetKind() == clusterpb.Refusal_NO_LEADER:
		return nil, fmt.Errorf("%w: %s", consensus.ErrNoLeader, answer.GetRefusal().GetMessage())
	case answer.GetRefusal() != nil:
		return nil, &state.RefusedError{Refusal: answer.GetRefusal()}
	}
	return answer, nil
}

// explainNoAnswer says what to do if the member at an address could not be asked.
func explainNoAnswer(name, address string, err error) error {
	var invalid x509.CertificateInvalidError
	var unknown x509.UnknownAuthorityError
	if errors.As(err, &invalid) || errors.As(err, &unknown) {
		return fmt.Errorf("%s does not trust the certificate of the member at %s: %w. Nothing was changed: check that both clocks are right, and make another token there: muster token create --role node", name, address, err)
	}
	return fmt.Errorf("%s cannot reach the member at %s: %w. Nothing was changed: the address is a member's as `muster cluster status` shows it there, and its --peer.address has to be let through the firewall", name, address, err)
}

// SaveMembership saves what the cluster has answered. The certificate comes last: with it a
// node belongs to the cluster.
func (f *Formation) SaveMembership(answer *clusterpb.JoinResponse, token pki.Token) (*pki.Credentials, error) {
	bundle, err := pki.ParseBundle(answer.GetCaCertificates())
	if err != nil {
		return nil, fmt.Errorf("the cluster's CA: %w", err)
	}
	if !bundle.Has(token.CA) {
		return nil, errors.New("the cluster answered with another CA than the token's")
	}
	if err := os.MkdirAll(f.Raft.Dir(), 0o700); err != nil {
		return nil, fmt.Errorf("make the raft directory: %w", err)
	}
	if err := raftdir.WriteFloor(f.Raft.Dir(), max(f.Raft.State().Revision(), answer.GetMember().GetVersion())); err != nil {
		return nil, err
	}
	err = errors.Join(
		f.Raft.SaveServerNumber(answer.GetMember().GetServer()),
		f.Members.Joined(answer.GetMembers()),
	)
	if err != nil {
		return nil, err
	}
	if err := f.Certs.Dir.SaveBundle(bundle); err != nil {
		return nil, err
	}
	creds, err := f.Certs.Dir.SaveCertificate(answer.GetCertificate())
	if err != nil {
		return nil, fmt.Errorf("this node's certificate: %w", err)
	}
	f.Generation.Accept()
	return creds, nil
}

// awaitActive waits until the cluster has made this node active.
func (f *Formation) awaitActive(ctx context.Context) error {
	for {
		moved := f.Raft.FSM.Moved() // before the look, so that no later change is missed
		if f.IsActive() && f.Raft.FSM.Doubted() == "" {
			return nil
		}
		if err := f.Members.Dismissal(); err != nil {
			return err
		}
		// This does not wait for the next revision: a state that was in doubt may be
		// confirmed at the revision that it has, and in a quiet cluster no other one comes.
		select {
		case <-moved:
		case <-ctx.Done():
			if f.Raft.Ctx.Err() != nil {
				return consensus.ErrClosed
			}
			return fmt.Errorf("join: this node is a member, but not active yet; it goes on by itself, and `cluster join` may be repeated: at revision %d: %w", f.Raft.FSM.Applied(), ctx.Err())
		}
	}
}

// IsActive says whether the state has this node as an active member, with this data
// directory: an older state may have another one of its name, which was active too.
func (f *Formation) IsActive() bool {
	st := f.Raft.State()
	m := st.Holder(state.StoreOf(st.StoreByID(f.StoreID[:]).GetNumber()))
	return m.GetName() == f.Name && state.Eligible(m)
}

// joinAgain gives up this node's control state and joins with all samples kept. Nothing is
// moved before the cluster has let this node in.
func (f *Formation) joinAgain(ctx context.Context, r JoinRequest, token pki.Token) error {
	answer, err := f.AskToJoin(ctx, r, token)
	if err != nil {
		return err
	}
	if err := f.Raft.Stop(); err != nil {
		f.Log.Error("stop raft", "err", err)
	}
	backup, err := f.moveControlState()
	if err != nil {
		return fmt.Errorf("restart this node: %w", err)
	}
	creds, err := f.SaveMembership(answer, token)
	if err != nil {
		return err
	}
	f.Raft.TidyBaks()
	f.Log.Info("joined again", "cluster", answer.GetClusterName(), "as", creds.Identity, "backup", backup)
	e, err := f.Raft.StartAnew("this node has joined again")
	if err != nil {
		return err
	}
	f.takePart(e, creds)
	return nil
}

// moveControlState moves raft/ to raft.bak-<time>, together with the certificates of
// the same membership, and leaves the cluster. This node's own key stays.
func (f *Formation) moveControlState() (string, error) {
	if err := f.Certs.Dir.CopyTo(f.Raft.Path("pki")); err != nil {
		return "", err
	}
	if err := errors.Join(f.Certs.Dir.ForgetCluster(), f.Members.Forget()); err != nil {
		return "", fmt.Errorf("leave the cluster: %w", err)
	}
	backup := consensus.BakPath(f.DataDir, time.Now())
	if err := os.Rename(f.Raft.Dir(), backup); err != nil {
		return "", fmt.Errorf("move the control state to a backup: %w", err)
	}
	return backup, durable.Sync(f.DataDir)
}
