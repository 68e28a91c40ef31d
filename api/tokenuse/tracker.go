// Package tokenuse records when each tenant token was last used, and remembers tokens that have left the control state.
//
// The records are not in Raft. Each node notes its own requests, saves its records in a file, and regularly fetches
// a few members' records. Merging keeps the later time, so a lost record can only make a last use seem older.
package tokenuse

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/cluster/fanout"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cluster/timing"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const (
	// removedFor is the retention of a token's record after its removal, or after its last refusal.
	removedFor = 7 * 24 * time.Hour
	// maxRemoved limits the remembered tokens that are not in the control state.
	maxRemoved = 10_000
	// maxClockLead is how far another node's times may be in the future.
	maxClockLead = time.Minute
)

// A Use holds the times of a token's last requests. A time is 0 if no request is recorded.
type Use struct {
	Read  model.Time `json:"read,omitzero"`
	Write model.Time `json:"write,omitzero"`
	// RefusedRead and RefusedWrite are requests that got 401 because the token had expired or was revoked.
	RefusedRead  model.Time `json:"refused_read,omitzero"`
	RefusedWrite model.Time `json:"refused_write,omitzero"`
}

// Last returns the time of the last accepted request.
func (u Use) Last() model.Time { return max(u.Read, u.Write) }

// LastRefusal returns the time of the last refused request.
func (u Use) LastRefusal() model.Time { return max(u.RefusedRead, u.RefusedWrite) }

func (u Use) latest() model.Time { return max(u.Last(), u.LastRefusal()) }

// combine applies f to each pair of times.
func (u Use) combine(other Use, f func(own, other model.Time) model.Time) Use {
	return Use{f(u.Read, other.Read), f(u.Write, other.Write), f(u.RefusedRead, other.RefusedRead), f(u.RefusedWrite, other.RefusedWrite)}
}

// Owned is a token with the tenant that it belongs to.
type Owned struct {
	Tenant      string                 `json:"tenant"`
	Incarnation uint64                 `json:"incarnation"`
	Token       *clusterpb.TenantToken `json:"token"`
}

type record struct {
	Use
	// FirstWrite is the time of the earliest recorded write, or 0.
	FirstWrite model.Time `json:"first_write,omitzero"`
	// Missed is the time since which the control state has lacked the token, or 0.
	Missed model.Time `json:"missed,omitzero"`
	// Removed is set if a node has seen the token's revocation or expiry. It is immutable.
	Removed *Owned `json:"removed,omitempty"`
	// Lapsed is set if the leader has removed the token because of its expiry, and Dismissed if an operator has revoked
	// it afterwards.
	Lapsed    bool `json:"lapsed,omitempty"`
	Dismissed bool `json:"dismissed,omitempty"`
}

// A key is the hash of a token. Unlike the ID, only a client with the secret can refer to it.
type key [sha256.Size]byte

func keyOf(hash []byte) (k key) {
	copy(k[:], hash)
	return k
}

func (k key) MarshalText() ([]byte, error) { return hex.AppendEncode(nil, k[:]), nil }

func (k *key) UnmarshalText(text []byte) error {
	if len(text) != hex.EncodedLen(len(k)) {
		return errors.New("invalid length of a token's hash")
	}
	_, err := hex.Decode(k[:], text)
	return err
}

type records map[key]record

// Config configures a Tracker. Run and Collect need State.
type Config struct {
	// Members exchanges the records with the other members. It may be nil.
	Members *fanout.Group
	State   func() *state.State
	// Now returns the time against which tokens expire. Default time.Now.
	Now func() time.Time
	// File keeps the records across restarts.
	File   string
	Timing timing.Timing
	Log    *slog.Logger
}

// A Tracker holds one node's records of all tokens.
type Tracker struct {
	cfg     Config
	members *fanout.Call[request, records] // nil without Config.Members

	mu      sync.Mutex
	records records
}

// New returns a Tracker. The caller must call Run.
func New(cfg Config) *Tracker {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	t := &Tracker{cfg: cfg, records: records{}}
	if cfg.Members != nil {
		t.members = new(fanout.Handle(cfg.Members, "token-uses", t.respond))
	}
	return t
}

func (t *Tracker) now() model.Time { return model.Time(t.cfg.Now().UnixMilli()) }

// Note records a request with a token. It allocates only for the token's first request.
func (t *Tracker) Note(token *clusterpb.TenantToken, write, refused bool) {
	k := keyOf(token.GetHash())
	now := t.now()
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.records[k]
	switch {
	case refused && write:
		r.RefusedWrite = now
	case refused:
		r.RefusedRead = now
	case write:
		r.Write = now
		r.FirstWrite = cmp.Or(r.FirstWrite, now)
	default:
		r.Read = now
	}
	t.records[k] = r
}

// Of returns the use of a token as far as this node knows it.
func (t *Tracker) Of(token *clusterpb.TenantToken) Use { return t.recordOf(keyOf(token.GetHash())).Use }

func (t *Tracker) recordOf(k key) record {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.records[k]
}

// filter returns a copy of the records that match keep.
func (t *Tracker) filter(keep func(record) bool) records {
	kept := records{}
	t.mu.Lock()
	defer t.mu.Unlock()
	for k, r := range t.records {
		if keep(r) {
			kept[k] = r
		}
	}
	return kept
}

func (t *Tracker) all() records {
	t.mu.Lock()
	defer t.mu.Unlock()
	return maps.Clone(t.records)
}

// Observe remembers the tokens that a change of the control state removes from existing tenants.
func (t *Tracker) Observe(old, next *state.State, changed state.ChangedKeys) {
	now := t.now()
	compare := func(was *clusterpb.Tenant) bool {
		for _, token := range was.GetTokens() {
			if next.TenantByToken(token.GetHash()) == nil && next.Tenant(was.GetId()) != nil {
				lapsed := next.Tenant(was.GetId()).GetVersion() == was.GetVersion() // a revocation changes the version
				t.merge(keyOf(token.GetHash()), record{Missed: now, Removed: &Owned{was.GetId(), was.GetIncarnation(), token}, Lapsed: lapsed})
			}
		}
		return true
	}
	if changed.AllTenants {
		old.WalkTenants("", compare)
		return
	}
	for _, id := range changed.Tenants {
		compare(old.Tenant(id))
	}
}

func (t *Tracker) merge(k key, other record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r, known := t.records[k]
	r.Use = r.combine(other.Use, func(own, other model.Time) model.Time { return max(own, other) })
	r.Removed = cmp.Or(r.Removed, other.Removed)
	r.FirstWrite = min(cmp.Or(r.FirstWrite, other.FirstWrite), cmp.Or(other.FirstWrite, r.FirstWrite))
	r.Lapsed = r.Lapsed || other.Lapsed
	r.Dismissed = r.Dismissed || other.Dismissed
	if !known {
		r.Missed = other.Missed
	}
	t.records[k] = r
}

// Find returns the token with a hash, also if it has recently been removed. The result is nil if there is none.
func (t *Tracker) Find(st *state.State, hash []byte) *Owned {
	return t.recordOf(keyOf(hash)).resolve(st, keyOf(hash))
}

// FindRemoved returns a tenant's recently removed token with an ID, or nil.
func (t *Tracker) FindRemoved(tenant *clusterpb.Tenant, id string) *clusterpb.TenantToken {
	for _, r := range t.filter(func(r record) bool { return r.Removed != nil && r.Removed.Token.GetId() == id }) {
		if r.Removed.belongsTo(tenant) {
			return r.Removed.Token
		}
	}
	return nil
}

// Relatives returns a tenant's other unexpired tokens that a series of rotations connects with a token, oldest first.
// The series may pass through recently removed tokens.
func (t *Tracker) Relatives(tenant *clusterpb.Tenant, token *clusterpb.TenantToken) (found []*clusterpb.TenantToken) {
	replaces := map[string]string{token.GetId(): token.GetReplaces()}
	for _, r := range t.filter(func(r record) bool { return r.Removed != nil && r.Removed.belongsTo(tenant) }) {
		replaces[r.Removed.Token.GetId()] = r.Removed.Token.GetReplaces()
	}
	for _, other := range tenant.GetTokens() {
		replaces[other.GetId()] = other.GetReplaces()
	}
	origin := func(id string) string {
		for steps := 0; replaces[id] != "" && steps < len(replaces); steps++ { // a snapshot may contain a cycle
			id = replaces[id]
		}
		return id
	}
	want := origin(token.GetId())
	for _, other := range tenant.GetTokens() {
		if other.GetId() != token.GetId() && !state.TokenExpired(other, int64(t.now())) && origin(other.GetId()) == want {
			found = append(found, other)
		}
	}
	slices.SortStableFunc(found, func(a, b *clusterpb.TenantToken) int { return cmp.Compare(a.GetCreatedMs(), b.GetCreatedMs()) })
	return found
}

// FindLapsed returns the token with an ID that was removed because of its expiry and is not revoked, or nil.
func (t *Tracker) FindLapsed(st *state.State, id string) *Owned {
	for k, r := range t.filter(func(r record) bool { return r.awaitsRevocation() && r.Removed != nil && r.Removed.Token.GetId() == id }) {
		if st.TenantByToken(k[:]) == nil {
			return r.resolve(st, k)
		}
	}
	return nil
}

// Dismiss records the revocation of a token from FindLapsed.
func (t *Tracker) Dismiss(token *clusterpb.TenantToken) {
	t.merge(keyOf(token.GetHash()), record{Dismissed: true})
}

func (r record) awaitsRevocation() bool { return r.Lapsed && !r.Dismissed }

func (o *Owned) belongsTo(t *clusterpb.Tenant) bool {
	return t.GetId() == o.Tenant && t.GetIncarnation() == o.Incarnation
}

// resolve returns the token of a record, or nil if the token or its tenant is unknown.
func (r record) resolve(st *state.State, k key) *Owned {
	tenant := st.TenantByToken(k[:])
	for _, token := range tenant.GetTokens() {
		if keyOf(token.GetHash()) == k {
			return &Owned{tenant.GetId(), tenant.GetIncarnation(), token}
		}
	}
	if r.Removed != nil && r.Removed.belongsTo(st.Tenant(r.Removed.Tenant)) {
		return r.Removed
	}
	return nil
}

// sweep forgets tokens that have been missing for a long time. A token is first only marked, because the control state
// of a starting node may be behind its records.
func (t *Tracker) sweep() {
	st := t.cfg.State()
	now := t.now()
	age := map[key]time.Duration{}
	for k, r := range t.all() {
		missed := cmp.Or(r.Missed, now)
		if st.TenantByToken(k[:]) != nil || st.DeletedByToken(k[:]).GetKept() != nil {
			missed = 0
		} else {
			age[k] = now.Sub(max(missed, r.latest())).Abs()
		}
		if missed != r.Missed {
			t.setMissed(k, missed)
		}
	}
	newestFirst := slices.SortedFunc(maps.Keys(age), func(a, b key) int { return cmp.Compare(age[a], age[b]) })
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, k := range newestFirst {
		if i >= maxRemoved || age[k] > removedFor {
			delete(t.records, k)
		}
	}
}

func (t *Tracker) setMissed(k key, missed model.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.records[k]
	r.Missed = missed
	t.records[k] = r
}
