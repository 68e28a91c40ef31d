package entry

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/muster-metrics/muster/cluster/consensus"
	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/durable"
)

// InitRequest holds the parameters of `cluster init`. The zero value creates a cluster with the
// defaults.
type InitRequest struct {
	// Name is the cluster's name. If it is empty, a name is generated.
	Name string
	// ReplicationFactor and Slots configure the ring `default`. Zero selects the defaults.
	ReplicationFactor, Slots uint32
	// Settings are the initial cluster settings. If nil, DefaultSettings is used.
	Settings *clusterpb.Settings
	// Networks are trusted in addition to loopback, or to the networks of FromSnapshot. If nil, the node's
	// InitialNetworks are used. An empty list trusts nobody.
	Networks []string
	// TrustPrivate trusts the private ranges if no networks are given.
	TrustPrivate bool
	// JoinTokens is the number of join tokens to create. Zero creates one per additional replica,
	// at least two. A negative value creates none.
	JoinTokens int
	// TokenLife is the lifetime of the join tokens. Default 1h.
	TokenLife time.Duration
	// FromSnapshot, if set, recreates a lost cluster from a snapshot archive, with the archive's
	// name, settings, rings, tenants and tokens. The cluster's incarnation number, which counts its
	// recoveries, is incremented.
	FromSnapshot *state.Archive
	// Promise is this node's saved commitment to be the node that creates the cluster during
	// automatic bootstrap, or nil if it has made none.
	Promise *Promise
	// Actor and Source are recorded in the cluster's event list.
	Actor, Source string
}

// InitResult describes a newly created cluster.
type InitResult struct {
	Name, ID, Node string
	Revision       uint64
	// JoinTokens holds the plaintext join tokens, which are not stored anywhere else.
	JoinTokens []string
}

// Init creates a cluster with this node as its only member and its leader. The error wraps
// ErrExists if this node already belongs to a cluster. If Init fails before the cluster is
// committed, it leaves nothing behind. If it is interrupted after that, the next Open completes it,
// but the plaintext tokens are lost.
func (f *Formation) Init(ctx context.Context, r InitRequest) (*InitResult, error) {
	f.Raft.Lock()
	defer f.Raft.Unlock()
	if err := errors.Join(f.checkNoCluster(), f.checkPromise(r.Promise)); err != nil {
		return nil, err
	}
	ctx, cancel := f.Timing.Bound(ctx)
	defer cancel()
	if r.FromSnapshot != nil {
		return f.initFromSnapshot(ctx, r)
	}
	return f.init(ctx, r)
}

// CheckInit is a dry run of Init. Its result contains no tokens.
func (f *Formation) CheckInit(r InitRequest) (*InitResult, error) {
	f.Raft.Lock()
	defer f.Raft.Unlock()
	if err := errors.Join(f.checkNoCluster(), f.checkPromise(r.Promise)); err != nil {
		return nil, err
	}
	if r.FromSnapshot != nil {
		made, _, err := f.prepareFromSnapshot(r)
		if err != nil {
			return nil, err
		}
		return &InitResult{Name: made.result.Name, ID: made.result.ID, Node: made.result.Node}, nil
	}
	made, _, err := f.PrepareInit(r)
	if err != nil {
		return nil, err
	}
	return &InitResult{Name: r.Name, Node: made.result.Node}, nil
}

func (f *Formation) init(ctx context.Context, r InitRequest) (*InitResult, error) {
	made, cmd, err := f.PrepareInit(r)
	if err != nil {
		return nil, err
	}
	e, err := f.createCluster(ctx, made.Ca, cmd)
	if err != nil {
		return nil, fmt.Errorf("create the cluster: %w", err)
	}
	if err := f.completeInit(e, made.Ca); err != nil {
		return nil, errors.Join(fmt.Errorf("the cluster was created; restart this node to complete the setup: %w", err), e.Close())
	}
	made.result.Revision = f.Raft.State().Revision()
	f.Log.Info("cluster created", "cluster", made.result.Name, "id", made.result.ID, "ca", made.Ca.Fingerprint().Short())
	return made.result, nil
}

// NewCluster holds the CA, first member and tokens prepared for a cluster that is about to be
// created.
type NewCluster struct {
	Ca     *pki.CA
	member *clusterpb.Member // this node's member entry
	tokens []*clusterpb.Token
	result *InitResult
	now    time.Time
}

// prepare creates the CA and the join tokens for a new cluster.
func (f *Formation) prepare(r InitRequest, name, id string) (*NewCluster, error) {
	key, err := f.Certs.Dir.Key()
	if err != nil {
		return nil, fmt.Errorf("load this node's key: %w", err)
	}
	c := &NewCluster{
		now: time.Now(), member: f.asMember(key.Hash()),
		result: &InitResult{Name: name, ID: id, Node: f.Name},
	}
	if c.Ca, err = pki.NewCA(id, c.now); err != nil {
		return nil, err
	}
	c.tokens, err = c.result.AddTokens(c.Ca, r, c.now)
	return c, err
}

// PrepareInit builds the command that creates a cluster and checks that the state would accept it.
func (f *Formation) PrepareInit(r InitRequest) (*NewCluster, *clusterpb.Command, error) {
	raw := make([]byte, 16)
	_, _ = rand.Read(raw) // rand.Read never fails
	id := hex.EncodeToString(raw)
	if r.Settings == nil {
		r.Settings = state.DefaultSettings()
	}
	r.Settings.History = cmp.Or(r.Settings.GetHistory(), state.HistoryManage)
	state.SetInitialSampleWait(r.Settings)
	if f.Raft.FSM.Versions.Newest >= uint32(state.SafeDefaults) {
		state.SetSafeDefaults(r.Settings, f.trustedNetworks(r, state.LoopbackNetworks()))
	}
	if f.Raft.FSM.Versions.Newest >= uint32(state.SourceLabels) {
		state.SetInitialSources(r.Settings)
	}
	if r.JoinTokens == 0 {
		r.JoinTokens = max(int(r.ReplicationFactor)-1, 2)
	}
	made, err := f.prepare(r, cmp.Or(r.Name, "muster-"+id[:4]), id)
	if err != nil {
		return nil, nil, err
	}
	cmd := &clusterpb.Command{
		Actor: r.Actor, Source: r.Source, TimeMs: made.now.UnixMilli(),
		Change: &clusterpb.Command_Init{Init: &clusterpb.InitCluster{
			Name: made.result.Name, Id: id, CaCertificates: made.Ca.Bundle().PEM(),
			Member: made.member, StoreId: f.StoreID[:], Tokens: made.tokens,
			Settings: r.Settings, ReplicationFactor: r.ReplicationFactor, Slots: r.Slots,
			ClusterVersion: f.Raft.FSM.Versions.Newest, AutoShards: true,
		}},
	}
	if _, res := state.EmptyState().Apply(1, cmd); res.Refusal != nil {
		return nil, nil, &state.RefusedError{Refusal: res.Refusal}
	}
	return made, cmd, nil
}

// AddTokens creates join tokens. It stores their plaintext only in the InitResult, and returns
// their hashed records for the control state.
func (res *InitResult) AddTokens(ca *pki.CA, r InitRequest, now time.Time) ([]*clusterpb.Token, error) {
	var tokens []*clusterpb.Token
	for range max(r.JoinTokens, 0) {
		token, err := pki.NewToken(ca.Fingerprint())
		if err != nil {
			return nil, err
		}
		res.JoinTokens = append(res.JoinTokens, token.Text())
		tokens = append(tokens, &clusterpb.Token{
			Id: token.ID, Role: clusterpb.TokenRole_ROLE_NODE, Hash: token.Hash(),
			ExpiresMs: now.Add(cmp.Or(r.TokenLife, timing.JoinTokenLife)).UnixMilli(),
		})
	}
	return tokens, nil
}

// createCluster saves the CA, bootstraps a Raft log and commits the init command. On failure it
// undoes these steps.
func (f *Formation) createCluster(ctx context.Context, ca *pki.CA, cmd *clusterpb.Command) (*consensus.Engine, error) {
	if err := f.SaveCA(ca); err != nil {
		return nil, errors.Join(err, f.Certs.Dir.ForgetCluster())
	}
	e, err := f.Raft.StartEngine()
	if err != nil {
		return nil, errors.Join(err, f.undoInit())
	}
	err = e.Bootstrap(f.Name)
	if err == nil {
		err = f.AwaitLeadership(ctx, e)
	}
	if err == nil {
		err = CommitInit(ctx, e, cmd)
	}
	if err != nil && f.Raft.State().Cluster() == nil {
		return nil, errors.Join(err, e.Close(), f.undoInit())
	}
	return e, nil
}

// SaveCA saves the certificate and the key of a new CA.
func (f *Formation) SaveCA(ca *pki.CA) error {
	if err := f.Certs.Dir.SaveBundle(ca.Bundle()); err != nil {
		return err
	}
	return f.Certs.Dir.SaveCAKey(ca.Key())
}

// CommitInit commits the command that creates a cluster.
func CommitInit(ctx context.Context, e *consensus.Engine, cmd *clusterpb.Command) error {
	res, err := e.Apply(ctx, cmd)
	if err != nil {
		return err
	}
	if res.Refusal != nil {
		return &state.RefusedError{Refusal: res.Refusal}
	}
	return nil
}

// completeInit issues the first member's certificate. This must follow the commit, because the
// certificate contains the revision at which the cluster was created.
func (f *Formation) completeInit(e *consensus.Engine, ca *pki.CA) error {
	if f.Raft.State().Member(f.Name) == nil {
		return fmt.Errorf("node %s is not a member of cluster %s", f.Name, f.Raft.State().Cluster().GetName())
	}
	creds, err := f.Certs.SignOwn(ca)
	if err != nil {
		return err
	}
	f.startMembership(e, creds)
	return nil
}

// resumeInit finishes or undoes an interrupted Init on a node without a certificate. If the cluster
// was committed, only the certificate is missing. Otherwise no other node knows of the cluster, and
// the Init is undone.
func (f *Formation) resumeInit(ctx context.Context) error {
	ca, err := f.Certs.Dir.CA()
	if errors.Is(err, pki.ErrNotFound) {
		return f.checkNoStrayLog()
	}
	if err != nil {
		return fmt.Errorf("load this node's CA: %w", err)
	}
	if _, err := os.Stat(f.Raft.Path("raft.db")); errors.Is(err, fs.ErrNotExist) {
		return f.undoInit()
	}
	e, err := f.Raft.StartEngine()
	if err != nil {
		return err
	}
	if f.Raft.State().Cluster() == nil && len(e.Servers()) > 0 {
		// The log was bootstrapped with this node as the only voter, so it can elect itself and
		// apply the log.
		ctx, cancel := context.WithTimeout(ctx, f.Timing.Ask)
		defer cancel()
		if err := f.AwaitLeadership(ctx, e); err != nil {
			return errors.Join(fmt.Errorf("resume `cluster init`: %w", err), e.Close())
		}
	}
	if f.Raft.State().Cluster() == nil {
		f.Log.Info("interrupted `cluster init` was rolled back; run it again")
		return errors.Join(e.Close(), f.undoInit())
	}
	if err := f.completeInit(e, ca); err != nil {
		return errors.Join(fmt.Errorf("resume `cluster init`: %w", err), e.Close())
	}
	f.Log.Info("interrupted `cluster init` was completed", "cluster", f.Raft.State().Cluster().GetName())
	return nil
}

// checkNoStrayLog returns an error if the node has Raft state but no certificate for it.
func (f *Formation) checkNoStrayLog() error {
	if _, err := os.Stat(f.Raft.Path("raft.db")); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	store, err := f.Raft.OpenStore()
	if err != nil {
		return err
	}
	used, err := store.Used()
	if err = errors.Join(err, store.Close()); err != nil || !used {
		return err
	}
	return fmt.Errorf("%s holds the control state of a cluster, but this node has no certificate: restore its pki directory, or move the raft directory away to join again (it contains no samples)", f.Raft.Dir())
}

// undoInit removes the files that Init created for a cluster that was never committed.
func (f *Formation) undoInit() error {
	if err := os.RemoveAll(f.Raft.Dir()); err != nil {
		return err
	}
	if err := durable.Sync(filepath.Dir(f.Raft.Dir())); err != nil { // a node cannot start with a log and no certificate
		return err
	}
	return f.Certs.Dir.ForgetCluster()
}

// initFromSnapshot recreates a cluster from a snapshot on this node, with a new CA. The new log
// starts with a Raft snapshot of the entire state, so the cluster is created atomically.
func (f *Formation) initFromSnapshot(ctx context.Context, r InitRequest) (*InitResult, error) {
	made, next, err := f.prepareFromSnapshot(r)
	if err != nil {
		return nil, err
	}
	e, err := f.startWith(next, made.Ca)
	if err != nil {
		return nil, fmt.Errorf("create the cluster from a snapshot: %w", errors.Join(err, f.undoInit()))
	}
	err = f.AwaitLeadership(ctx, e)
	if err == nil {
		err = f.completeInit(e, made.Ca)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("the cluster was created; restart this node to complete the setup: %w", err), e.Close())
	}
	made.result.Revision = f.Raft.State().Revision()
	f.Log.Info("cluster created from a snapshot", "cluster", made.result.Name, "id", made.result.ID,
		"incarnation", f.Raft.State().Cluster().GetIncarnation(), "ca", made.Ca.Fingerprint().Short())
	return made.result, nil
}

// prepareFromSnapshot builds the initial state of the restored cluster.
func (f *Formation) prepareFromSnapshot(r InitRequest) (*NewCluster, *state.State, error) {
	st := r.FromSnapshot.State
	c := st.Cluster()
	if r.Name != "" && r.Name != c.GetName() {
		return nil, nil, &state.RefusedError{Refusal: state.Invalid("name", "the snapshot belongs to the cluster %s, which cannot be renamed", c.GetName())}
	}
	if r.JoinTokens == 0 {
		r.JoinTokens = 2
		for _, ring := range st.Rings() {
			r.JoinTokens = max(r.JoinTokens, ring.RF()-1)
		}
	}
	made, err := f.prepare(r, c.GetName(), c.GetId())
	if err != nil {
		return nil, nil, err
	}
	known := max(st.Revision(), r.FromSnapshot.Header.Index)
	// Skip one more revision per millisecond of the backup's age, to pass the revisions of any earlier restore.
	age := uint64(max(made.now.Sub(r.FromSnapshot.Header.Time).Milliseconds(), 0))
	next, res := st.Apply(known+state.RevisionGap+age, &clusterpb.Command{
		Actor: r.Actor, Source: r.Source, TimeMs: max(made.now.UnixMilli(), 0),
		Change: &clusterpb.Command_RefoundCluster{RefoundCluster: &clusterpb.RefoundCluster{
			Member: made.member, StoreId: f.StoreID[:], CaCertificates: made.Ca.Bundle().PEM(), Tokens: made.tokens, Known: known,
			KnownMs: r.FromSnapshot.Header.Time.UnixMilli(),
		}},
	})
	if res.Refusal != nil {
		return nil, nil, &state.RefusedError{Refusal: res.Refusal}
	}
	if err := f.Raft.FSM.Versions.CheckState(next); err != nil {
		return nil, nil, err
	}
	next, err = f.withSafeDefaults(next, r, made.now)
	return made, next, err
}

// startWith starts Raft on a new log whose initial state is st.
func (f *Formation) startWith(st *state.State, ca *pki.CA) (*consensus.Engine, error) {
	if err := f.SaveCA(ca); err != nil {
		return nil, err
	}
	store, err := f.Raft.OpenStore()
	if err != nil {
		return nil, err
	}
	if err := errors.Join(store.Rewrite(st, f.soleServer(st)), store.Close()); err != nil {
		return nil, err
	}
	return f.Raft.StartEngine()
}
