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
	// admitTimeout limits the time to issue a join token. It is shorter than the timeout of the
	// requesting node's call.
	admitTimeout = 4 * time.Second
	// tokenLifetime is how long a join token is valid, both for its first use and for retries.
	tokenLifetime = time.Hour
	// tokenReuse is how long repeated requests from a node return the same token.
	tokenReuse = tokenLifetime / 2
)

// Cluster is the part of a cluster member that Admission needs.
type Cluster interface {
	Dismissal() error
	Barrier(ctx context.Context) (uint64, error)
	State() *state.State
	Propose(ctx context.Context, cmd *clusterpb.Command) (*clusterpb.ProposeResponse, error)
	// LastHeard returns the last contact of this node or the leader with a member, or the zero
	// time.
	LastHeard(name string) time.Time
	// Time returns the cluster time.
	Time() time.Time
	Health() []*clusterpb.Health
}

// Admission issues join tokens to nodes that have the cluster secret.
type Admission struct {
	Cluster Cluster
	// Complete returns an error unless the live nodes have every sample acknowledged
	// since the given time.
	Complete func(ctx context.Context, since time.Time) error
	// Started is when this node started to observe its peers.
	Started time.Time
	// Silence returns how long a member must be unreachable before its data directory may be
	// considered lost. If nil, 10 minutes is used.
	Silence func() time.Duration

	mu     sync.Mutex
	tokens map[string]cachedToken // issued tokens by store ID
}

// cachedToken is a cached join token. Reusing it keeps a node that repeatedly fails to join from
// filling the control state with tokens.
type cachedToken struct {
	text    string
	created time.Time
}

// Admit returns a join token for a node, and whether the node may replace a member with the same
// name whose data directory is lost. An error is the reason for refusing the node.
//
// Waiting nodes retry every few seconds, and each Raft barrier adds a log entry. Admit therefore
// skips the barrier when the local state is enough: for a refusal, which a later retry may
// overcome, and for a token that was already issued.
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
	token = a.reusableToken(storeID)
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

// token returns the node's cached token or issues a new token.
func (a *Admission) token(ctx context.Context, name string, storeID []byte) (string, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if text := a.reusableToken(storeID); text != "" {
		return text, nil
	}
	now := time.Now()
	text, err := a.createToken(ctx, name, a.Cluster.Time())
	if err != nil {
		return "", err
	}
	if a.tokens == nil {
		a.tokens = map[string]cachedToken{}
	}
	a.tokens[string(storeID)] = cachedToken{text, now}
	return text, nil
}

// reusableToken returns the node's cached token, or "" if there is none that may be reused. The caller
// holds mu.
func (a *Admission) reusableToken(storeID []byte) string {
	maps.DeleteFunc(a.tokens, func(_ string, t cachedToken) bool { return time.Since(t.created) >= tokenReuse })
	return a.tokens[string(storeID)].text
}

// checkReturn refuses a node that an operator has removed. It lets an empty data directory replace
// a member's directory only if no samples would be lost.
func (a *Admission) checkReturn(ctx context.Context, name string, storeID []byte) (replace bool, err error) {
	st := a.Cluster.State()
	m := st.Member(name)
	if gone := st.Removed(name); m == nil && gone != nil && !st.RemovedBySnapshot(gone) {
		return false, fmt.Errorf("%s was removed at %s by %s and cannot rejoin with the cluster secret. To add it again, create a token with `muster token create --role node` on a member, and run `muster cluster join` on %s",
			name, time.UnixMilli(gone.GetTimeMs()).UTC().Format(time.RFC3339), state.Quote(gone.GetActor()), name)
	}
	if m == nil || bytes.Equal(st.Store(state.StoreOf(m.GetStore())).GetId(), storeID) {
		return false, nil
	}
	if err := a.checkReplace(ctx, st, m); err != nil {
		return false, fmt.Errorf("%s is a member with another data directory (store %x), which this new directory does not replace automatically: %w. Is the right disk mounted? If the other directory is permanently lost, create a token with `muster token create --role node` on a member, and run `muster cluster join --replace` on %s",
			name, st.Store(state.StoreOf(m.GetStore())).GetId(), err, name)
	}
	return true, nil
}

func (a *Admission) createToken(ctx context.Context, name string, now time.Time) (string, error) {
	bundle, err := pki.ParseBundle(a.Cluster.State().Cluster().GetCaCertificates())
	if err != nil {
		return "", err
	}
	token, err := pki.NewToken(bundle.OldestSigner()) // use the oldest CA that cross-signed the newest, because all members know it even during a CA rotation
	if err != nil {
		return "", err
	}
	made, err := a.Cluster.Propose(ctx, &clusterpb.Command{
		Actor: name, Source: "cluster secret",
		Change: &clusterpb.Command_CreateToken{CreateToken: &clusterpb.CreateToken{Token: &clusterpb.Token{
			Id: token.ID, Role: clusterpb.TokenRole_ROLE_NODE, Hash: token.Hash(), ExpiresMs: now.Add(tokenLifetime).UnixMilli(),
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
