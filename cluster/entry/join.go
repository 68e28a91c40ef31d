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

// JoinRequest holds the parameters of `cluster join`.
type JoinRequest struct {
	// Token is a join token printed by `cluster init` or `token create`.
	Token string
	// Address is the host:port of any member's member port.
	Address string
	// Replace lets this node take the place of an existing member with the same name, whose data
	// directory is then considered lost.
	Replace bool
	// Weight is this node's weight in slot placement. Zero selects the default.
	Weight uint32
	// ResetControlState discards this node's control state from an earlier membership in the same
	// cluster. Its samples are kept.
	ResetControlState bool
}

// Join makes this node a member and returns when it is active. It is safe to retry, even after an
// interruption: a node that already belongs to the token's cluster only waits to become active. The
// error wraps ErrExists if this node belongs to another cluster, and is a *state.RefusedError if
// the cluster refused it.
func (f *Formation) Join(ctx context.Context, r JoinRequest) error {
	token, err := pki.ParseClusterToken(r.Token)
	if err != nil {
		return fmt.Errorf("join: %w", err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(f.Raft.Ctx, cancel)()
	if f.isOwnAddress(ctx, r.Address) {
		return fmt.Errorf("join: %s is this node itself: specify a member of the cluster", r.Address)
	}
	if err := f.Enter(ctx, r, token); err != nil {
		return fmt.Errorf("join: %w", err)
	}
	if err := f.awaitActive(ctx); err != nil {
		return err
	}
	return f.awaitReport(ctx)
}

// isOwnAddress reports whether an address refers to this node's own member port.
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

// CheckJoin is a dry run of Join. It parses the token, checks that this node may join, and checks
// that a member at the address presents the token's CA. It cannot check whether the cluster accepts
// the token, because using a token binds it to a node.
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

// Enter obtains this node's certificate and starts Raft, which then waits for the leader to contact
// it.
func (f *Formation) Enter(ctx context.Context, r JoinRequest, token pki.Token) error {
	f.Raft.Lock()
	defer f.Raft.Unlock()
	if f.Raft.Engine() != nil && r.ResetControlState {
		return f.joinAgain(ctx, r, token)
	}
	expired := false
	if creds := f.Door.Credentials(); creds != nil && f.Raft.Engine() != nil && creds.CAs.Has(token.CA) {
		// The node already belongs to the token's cluster. Check whether it has been removed
		// meanwhile.
		f.Members.Hint(r.Address)
		if err := f.Members.Greet(ctx, r.Address); err != nil {
			f.Log.Debug("membership check at the join address failed", "err", err)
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
	if expired { // only the certificate had expired: the node never stopped being a member, so Raft is already running
		f.Door.SetIdentity(creds)
		f.Certs.Recheck.Notify()
		return nil
	}
	return f.start(creds)
}

// heldCluster returns the cluster whose control state this node has, or nil.
func (f *Formation) heldCluster() *clusterpb.Cluster {
	if f.Raft.Engine() == nil {
		return nil
	}
	return f.Raft.State().Cluster()
}

// AskToJoin sends the join request to a member, after verifying the member against the token's CA.
func (f *Formation) AskToJoin(ctx context.Context, r JoinRequest, token pki.Token) (*clusterpb.JoinResponse, error) {
	key, err := f.Certs.Dir.Key()
	if err != nil {
		return nil, fmt.Errorf("load this node's key: %w", err)
	}
	csr, err := pki.NewRequest(key, f.Name)
	if err != nil {
		return nil, err
	}
	// Before admitting this node, the member dials it back and expects this self-signed
	// certificate.
	proof, err := key.SelfSigned(f.Name, time.Now())
	if err != nil {
		return nil, err
	}
	defer f.Door.AnswerProbes(proof)()
	conn, err := door.JoinClient(ctx, r.Address, token.CA)
	if _, ok := errors.AsType[*door.MismatchError](err); ok {
		return nil, err
	}
	if err != nil {
		return nil, explainDialError(f.Name, r.Address, err)
	}
	defer conn.Close()
	me, held, revision := f.asMember(nil), f.heldCluster(), uint64(0)
	cluster := held.GetId()
	if held != nil {
		revision = f.Raft.State().Revision()
	} else if creds := f.Door.Credentials(); creds != nil && r.ResetControlState {
		cluster = creds.Identity.Cluster // the node joined earlier but never received a control state, so take the cluster ID from its certificate
	}
	answer, err := clusterpb.NewJoinClient(conn).Join(ctx, &clusterpb.JoinRequest{
		ClusterVersionMin: state.ServedVersion, ClusterVersionMax: f.Raft.FSM.Versions.Newest,
		Token: token.Text(), Csr: csr, Name: me.GetName(), Address: me.GetAddress(), Zone: me.GetZone(),
		HeldClusterId: cluster, HeldIncarnation: held.GetIncarnation(), HeldRevision: revision, ResetControlState: r.ResetControlState,
		StoreId: f.StoreID[:], Replace: r.Replace, Version: f.Version, Weight: r.Weight,
		HttpAddress: me.GetHttpAddress(), WriteAddress: me.GetWriteAddress(), StoreAddress: me.GetStoreAddress(),
	})
	switch {
	case err != nil:
		return nil, fmt.Errorf("send join request to %s: %w", r.Address, err)
	case answer.GetRefusal().GetKind() == clusterpb.Refusal_NO_LEADER:
		return nil, fmt.Errorf("%w: %s", consensus.ErrNoLeader, answer.GetRefusal().GetMessage())
	case answer.GetRefusal() != nil:
		return nil, &state.RefusedError{Refusal: answer.GetRefusal()}
	}
	return answer, nil
}

// explainDialError adds troubleshooting advice to an error from connecting to a member.
func explainDialError(name, address string, err error) error {
	var invalid x509.CertificateInvalidError
	var unknown x509.UnknownAuthorityError
	if errors.As(err, &invalid) || errors.As(err, &unknown) {
		return fmt.Errorf("%s does not trust the certificate of the member at %s: %w. Nothing was changed: check that both clocks are right, and create another token on that member: muster token create --role node", name, address, err)
	}
	return fmt.Errorf("%s cannot reach the member at %s: %w. Nothing was changed: use a member's address as shown by `muster cluster status`, and allow that member's --peer.address through the firewall", name, address, err)
}

// SaveMembership saves the contents of a join response. The certificate is written last, because it
// marks the node as a member.
func (f *Formation) SaveMembership(answer *clusterpb.JoinResponse, token pki.Token) (*pki.Credentials, error) {
	bundle, err := pki.ParseBundle(answer.GetCaCertificates())
	if err != nil {
		return nil, fmt.Errorf("parse the cluster's CA certificates: %w", err)
	}
	if !bundle.Has(token.CA) {
		return nil, errors.New("the cluster's CA does not match the token")
	}
	if err := os.MkdirAll(f.Raft.Dir(), 0o700); err != nil {
		return nil, fmt.Errorf("create the raft directory: %w", err)
	}
	if err := raftdir.WriteFloor(f.Raft.Dir(), max(f.Raft.State().Revision(), answer.GetMember().GetVersion())); err != nil {
		return nil, err
	}
	if err := f.Raft.SaveServerNumber(answer.GetMember().GetServer()); err != nil {
		return nil, err
	}
	if err := f.Members.Joined(answer.GetMembers()); err != nil {
		return nil, err
	}
	if err := f.Certs.Dir.SaveBundle(bundle); err != nil {
		return nil, err
	}
	creds, err := f.Certs.Dir.SaveCertificate(answer.GetCertificate())
	if err != nil {
		return nil, fmt.Errorf("save this node's certificate: %w", err)
	}
	f.Generation.Accept()
	return creds, nil
}

// awaitActive waits until the cluster has made this node active.
func (f *Formation) awaitActive(ctx context.Context) error {
	for {
		moved := f.Raft.FSM.Moved() // get the channel before checking, so that no later change is missed
		if f.IsActive() && f.Raft.FSM.Doubted() == "" {
			return nil
		}
		if err := f.Members.Dismissal(); err != nil {
			return err
		}
		// Wait for the next published state, not the next revision. A refetched state may be
		// published at the same revision, and an idle cluster produces no further revision.
		select {
		case <-moved:
		case <-ctx.Done():
			if f.Raft.Ctx.Err() != nil {
				return consensus.ErrClosed
			}
			return fmt.Errorf("join: this node is a member but not active yet; joining continues in the background, and `cluster join` can be repeated: at revision %d: %w", f.Raft.FSM.Applied(), ctx.Err())
		}
	}
}

// IsActive reports whether the state lists this node, with this data directory, as an active
// member. The name alone is not enough, because an older state may list an earlier member with the
// same name.
func (f *Formation) IsActive() bool {
	st := f.Raft.State()
	m := st.Holder(state.StoreOf(st.StoreByID(f.StoreID[:]).GetNumber()))
	return m.GetName() == f.Name && state.Eligible(m)
}

// joinAgain discards this node's control state and joins again, keeping all samples. No files are
// moved until the cluster has admitted the node.
func (f *Formation) joinAgain(ctx context.Context, r JoinRequest, token pki.Token) error {
	answer, err := f.AskToJoin(ctx, r, token)
	if err != nil {
		return err
	}
	if err := f.Raft.Stop(); err != nil {
		f.Log.Error("stopping raft failed", "err", err)
	}
	if err := f.saveFormerState(); err != nil {
		return fmt.Errorf("restart this node and join again: save its former control state: %w", err)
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
	f.startMembership(e, creds)
	return nil
}

// moveControlState leaves the cluster by moving raft/ and the membership's certificates to
// raft.bak-<time>. This node's own key is kept.
func (f *Formation) moveControlState() (string, error) {
	if err := f.Certs.Dir.CopyTo(f.Raft.Path("pki")); err != nil {
		return "", err
	}
	if err := f.Certs.Dir.ForgetCluster(); err != nil {
		return "", fmt.Errorf("leave the cluster: %w", err)
	}
	if err := f.Members.Forget(); err != nil {
		return "", fmt.Errorf("leave the cluster: %w", err)
	}
	backup := consensus.BakPath(f.DataDir, time.Now())
	if err := os.Rename(f.Raft.Dir(), backup); err != nil {
		return "", fmt.Errorf("move the control state to a backup: %w", err)
	}
	return backup, durable.Sync(f.DataDir)
}
