package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/muster-metrics/muster/cluster/pki"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// admitTimeout bounds the making of a token. It is less than meetTimeout.
	admitTimeout = 4 * time.Second
	// tokenLife is how long a token may be used for the first time, and repeated.
	tokenLife = time.Hour
	// tokenReuse is how long a node gets the same token again.
	tokenReuse = tokenLife / 2
)

// Cluster is the cluster of a node that admits others.
type Cluster interface {
	Dismissal() error
	Barrier(ctx context.Context) (uint64, error)
	State() *state.State
	Propose(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error)
	// LastHeard is when a member was last heard by this node or by the leader; zero: never.
	LastHeard(name string) time.Time
	// Time is the cluster time.
	Time() time.Time
	Health() []*clusterpb.Health
}

// Admission lets nodes with the secret into this node's cluster.
type Admission struct {
	Cluster Cluster
	// Complete fails unless the live nodes have every acknowledged sample since a time.
	Complete func(ctx context.Context, since time.Time) error
	// Started is when this node began to hear the others.
	Started time.Time
	// Silence is how long a member must be silent before its data directory can count as lost.
	// nil: 10 minutes.
	Silence func() time.Duration

	mu     sync.Mutex
	tokens map[string]madeToken // by store id
}

// madeToken is kept for nodes that ask again, so that one which fails to join over and over
// does not fill the control state.
type madeToken struct {
	text string
	made time.Time
}

// Admit returns a token for a node to join by, and whether it may take the place of a member of
// its name whose data directory is lost. The error is the reason to refuse it.
//
// Nodes ask every few seconds while they wait, and each read point is an entry of Raft's log. So
// there is none for what this node's own state can answer: a refusal, which a newer state may end,
// and a token that the node got before.
func (a *Admission) Admit(ctx context.Context, name string, storeID []byte) (token string, replace bool, err error) {
	if err := a.Cluster.Dismissal(); err != nil {
		return "", false, err
	}
	ctx, cancel := context.WithTimeout(ctx, admitTimeout)
	defer cancel()
	checked := a.Cluster.State().Revision()
	if replace, err = a.checkReturn(ctx, name, storeID); err != nil {
		return "", false, err
	}
	a.mu.Lock()
	token = a.known(storeID)
	a.mu.Unlock()
	if token != "" && !replace {
		return token, false, nil
	}
	if _, err := a.Cluster.Barrier(ctx); err != nil {
		return "", false, err
	}
	if a.Cluster.State().Revision() != checked {
		if replace, err = a.checkReturn(ctx, name, storeID); err != nil {
			return "", false, err
		}
	}
	token, err = a.token(ctx, name, storeID)
	return token, replace, err
}

// token returns the token that the node got before, or a new one.
func (a *Admission) token(ctx context.Context, name string, storeID []byte) (string, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if text := a.known(storeID); text != "" {
		return text, nil
	}
	now := time.Now()
	text, err := a.makeToken(ctx, name, a.Cluster.Time())
	if err != nil {
		return "", err
	}
	if a.tokens == nil {
		a.tokens = map[string]madeToken{}
	}
	a.tokens[string(storeID)] = madeToken{text, now}
	return text, nil
}

// known is the token that the node got before and may use again; "" if there is none. mu is held.
func (a *Admission) known(storeID []byte) string {
	maps.DeleteFunc(a.tokens, func(_ string, t madeToken) bool { return time.Since(t.made) >= tokenReuse })
	return a.tokens[string(storeID)].text
}

// checkReturn refuses a node that an operator has removed. An empty data directory may take the
// place of a member's only if nothing is lost by that.
func (a *Admission) checkReturn(ctx context.Context, name string, storeID []byte) (replace bool, err error) {
	st := a.Cluster.State()
	m := st.Member(name)
	if gone := st.Removed(name); m == nil && gone != nil && !st.RemovedBySnapshot(gone) {
		return false, fmt.Errorf("%s was removed at %s by %s, and the secret does not bring it back. If it shall come back, make a token with `muster token create --role node` on a member, and run `muster cluster join` on %s",
			name, time.UnixMilli(gone.GetTimeMs()).UTC().Format(time.RFC3339), state.Quote(gone.GetActor()), name)
	}
	if m == nil || bytes.Equal(st.Store(state.StoreOf(m.GetStore())).GetId(), storeID) {
		return false, nil
	}
	if err := a.checkReplace(ctx, st, m); err != nil {
		return false, fmt.Errorf("%s is a member with another data directory (store %x), and this one is new. It does not take the other's place by itself: %w. Is the right disk mounted? If the other directory is lost for good, make a token with `muster token create --role node` on a member, and run `muster cluster join --replace` on %s",
			name, st.Store(state.StoreOf(m.GetStore())).GetId(), err, name)
	}
	return true, nil
}

func (a *Admission) makeToken(ctx context.Context, name string, now time.Time) (string, error) {
	bundle, err := pki.ParseBundle(a.Cluster.State().Cluster().GetCaCertificates())
	if err != nil {
		return "", err
	}
	token, err := pki.NewToken(bundle.OldestSigner()) // known to all members during a rotation
	if err != nil {
		return "", err
	}
	made, err := a.Cluster.Propose(ctx, &clusterpb.Command{
		Actor: name, Source: "cluster secret",
		Change: &clusterpb.Command_CreateToken{CreateToken: &clusterpb.CreateToken{Token: &clusterpb.Token{
			Id: token.ID, Role: clusterpb.TokenRole_ROLE_NODE, Hash: token.Hash(), ExpiresMs: now.Add(tokenLife).UnixMilli(),
		}}},
	})
	if err != nil {
		return "", err
	}
	if r := made.GetRefusal(); r != nil {
		return "", errors.New(r.GetMessage())
	}
	return token.Text(), nil
}
