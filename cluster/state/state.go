package state

import (
	"encoding/binary"
	"slices"

	iradix "github.com/hashicorp/go-immutable-radix/v2"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// State is what the members agree on. It never changes: Apply makes the next one, which
// shares with it everything that stayed the same. So a change of one tenant among 100,000
// copies one path of a tree. What its methods return belongs to the state and must not be
// written to.
type State struct {
	revision uint64
	// objectsHash is the sum of the objects' hashes, without the revision.
	objectsHash uint64

	clusterFacts
	settingsValue
	memberSet
	ringSet
	tenantSet
	tokenSet
	eventSet
}

// The parts of a State, each with the methods that look up its objects.
type (
	// clusterFacts are what concerns the cluster as a whole: its version, its windows, and
	// what recoveries have lost.
	clusterFacts  struct{ cluster *clusterpb.Cluster }
	settingsValue struct{ settings *clusterpb.Settings }
	memberSet     struct {
		members []*clusterpb.Member        // by name
		removed []*clusterpb.RemovedMember // by name
		stores  []*clusterpb.Store         // by number
	}
	ringSet struct {
		rings  []*Ring        // by id, the deleted ones included
		claims func() *claims // derived from rings
	}
	tenantSet struct {
		tenants      *iradix.Tree[*clusterpb.Tenant]    // by id
		tenantHashes *iradix.Tree[string]               // token hash -> tenant id, deleted ones included; derived
		tombstones   *iradix.Tree[*clusterpb.Tombstone] // by tenant id
		purges       *iradix.Tree[*clusterpb.Purge]     // by tenant id
	}
	tokenSet struct {
		tokens      *iradix.Tree[*clusterpb.Token] // by id
		tokenHashes *iradix.Tree[string]           // hash -> token id; derived
	}
	eventSet struct {
		events *iradix.Tree[*clusterpb.Event] // by revision
		// eventBytes is the size of all events, roughly; derived.
		eventBytes int
		requests   *iradix.Tree[*clusterpb.Request] // by request id
		answered   *iradix.Tree[*clusterpb.Request] // the same by revision; derived
	}
)

// ChangedKeys says which objects a command changed, for code that derives something from the
// state and wants to look only at the difference.
type ChangedKeys struct {
	// Tenants are the ids of the changed tenants. If there are many, AllTenants is set
	// instead.
	Tenants    []string
	AllTenants bool
	Rings      bool
	Members    bool
	Settings   bool
	Tokens     bool
}

// Result is the answer to a command.
type Result struct {
	// Version is the version of the object that was written; 0 if the command left none.
	Version uint64
	// Revision is the one at which the command was applied. It is an earlier one if the
	// answer to a repeated request was remembered.
	Revision uint64
	// Refusal says why nothing was changed; nil if the command was accepted.
	Refusal *clusterpb.Refusal
	Changed ChangedKeys
	// Check means that the command asks for the hash of the state after it.
	Check bool
}

// EmptyState is the state before a cluster was created, at revision 0.
func EmptyState() *State {
	return &State{
		ringSet: ringSet{claims: claimsOf(nil)},
		tenantSet: tenantSet{
			tenants:      iradix.New[*clusterpb.Tenant](),
			tenantHashes: iradix.New[string](),
			tombstones:   iradix.New[*clusterpb.Tombstone](),
			purges:       iradix.New[*clusterpb.Purge](),
		},
		tokenSet: tokenSet{
			tokens:      iradix.New[*clusterpb.Token](),
			tokenHashes: iradix.New[string](),
		},
		eventSet: eventSet{
			events:   iradix.New[*clusterpb.Event](),
			requests: iradix.New[*clusterpb.Request](),
			answered: iradix.New[*clusterpb.Request](),
		},
	}
}

// Revision is the Raft index of the last applied command, including refused ones; 0
// before the first.
func (s *State) Revision() uint64 { return s.revision }

// Hash is the wrapping sum of the hashes of all objects and of the revision. Two nodes
// with the same revision and different hashes have diverged.
func (s *State) Hash() uint64 {
	return s.objectsHash + objectHash(kindHeader, &clusterpb.SnapshotHeader{Revision: s.revision})
}

// Cluster is the object of the cluster itself; nil before it was created.
func (s *clusterFacts) Cluster() *clusterpb.Cluster { return s.cluster }

// WidestWindow is the largest out-of-order window plus future window that any tenant has
// had, in milliseconds. A sample's time differs by at most that from the time of its
// write, apart from clock errors and delays on the way.
func (s *clusterFacts) WidestWindow() int64 { return s.cluster.GetWidestWindowMs() }

// revisionKey is the key of a revision in a tree that is walked in the order of
// revisions.
func revisionKey(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// StoreOf converts the number of a store to the type that slot tables use.
func StoreOf(number uint32) ring.Store { return ring.Store(number) }

// AllChanged stands for a change of everything, such as the restore of a snapshot.
var AllChanged = ChangedKeys{AllTenants: true, Rings: true, Members: true, Settings: true, Tokens: true}

// listedTenants is how many changed tenants are listed one by one.
const listedTenants = 64

// touch adds tenants that changed.
func (k *ChangedKeys) touch(tenants ...string) {
	if k.AllTenants || len(k.Tenants)+len(tenants) > listedTenants {
		k.AllTenants, k.Tenants = true, nil
		return
	}
	k.Tenants = append(k.Tenants, tenants...)
}

// LostHistory says whether something with that revision, such as a tenant's incarnation,
// may come from changes that a recovery has lost, so that this state does not know it.
func (s *clusterFacts) LostHistory(rev uint64) bool {
	return slices.ContainsFunc(s.cluster.GetLostHistory(), func(l *clusterpb.LostHistory) bool {
		return rev > l.GetAfter() && rev < l.GetBefore()
	})
}
