package state

import (
	"encoding/binary"
	"slices"

	iradix "github.com/hashicorp/go-immutable-radix/v2"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
)

// State is the control state that the members replicate through Raft. It is immutable: Apply
// returns a new State that shares all unchanged data, so changing one of 100,000 tenants copies
// only one tree path. Callers must not modify the values that its methods return.
type State struct {
	revision uint64
	// objectsHash is the sum of the objects' hashes, without the revision.
	objectsHash uint64
	// textsHash is the part of objectsHash that depends on the wording of events and refusals.
	textsHash uint64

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
	// clusterFacts holds cluster-wide data: the cluster version, sample time windows, and the
	// history lost in recoveries.
	clusterFacts  struct{ cluster *clusterpb.Cluster }
	settingsValue struct{ settings *clusterpb.Settings }
	memberSet     struct {
		members []*clusterpb.Member        // sorted by name
		removed []*clusterpb.RemovedMember // sorted by name
		stores  []*clusterpb.Store         // sorted by store number
	}
	ringSet struct {
		rings  []*Ring        // sorted by ID, including deleted rings
		claims func() *claims // maps tenant IDs to rings; derived from the rings field
	}
	tenantSet struct {
		tenants      *iradix.Tree[*clusterpb.Tenant]    // keyed by tenant ID
		tenantHashes *iradix.Tree[string]               // index from token hash to tenant ID, including deleted tenants
		tombstones   *iradix.Tree[*clusterpb.Tombstone] // keyed by tenant ID
		purges       *iradix.Tree[*clusterpb.Purge]     // keyed by tenant ID
		ruleFiles    *iradix.Tree[*clusterpb.RuleFile]  // keyed by ruleFileKey, including tenants that can be undeleted
		ruleBytes    int64                              // the room that ruleFiles take
	}
	tokenSet struct {
		tokens      *iradix.Tree[*clusterpb.Token] // keyed by token ID
		tokenHashes *iradix.Tree[string]           // index from token hash to token ID
	}
	eventSet struct {
		events *iradix.Tree[*clusterpb.Event] // keyed by revision
		// eventBytes is the approximate total size of the events, used to limit the history.
		eventBytes int
		requests   *iradix.Tree[*clusterpb.Request] // keyed by request ID
		answered   *iradix.Tree[*clusterpb.Request] // index of the recorded request results by revision
	}
)

// ChangedKeys lists the objects that a command changed, so that derived data can be updated
// incrementally.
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

// Result is the outcome of applying a command.
type Result struct {
	// Version is the version of the written object, or 0 if there is none.
	Version uint64
	// Revision is the revision at which the command was applied. For a retried request, it is the
	// revision of the first attempt.
	Revision uint64
	// Refusal is the reason why the command was refused, or nil if it was accepted.
	Refusal *clusterpb.Refusal
	Changed ChangedKeys
	// Check is true if the command requests the hash of the resulting state.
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
			ruleFiles:    iradix.New[*clusterpb.RuleFile](),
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

// Hash identifies the state's content. Two nodes with the same revision and different hashes have diverged.
func (s *State) Hash() uint64 {
	if s.Supports(featureUnhashedTexts) {
		return s.checksum() - s.textsHash
	}
	return s.checksum()
}

// checksum is the wrapping sum of the hashes of all objects and of the revision.
func (s *State) checksum() uint64 {
	return s.objectsHash + objectHash(kindHeader, &clusterpb.SnapshotHeader{Revision: s.revision})
}

// Cluster returns the cluster object, or nil before the cluster is created.
func (s *clusterFacts) Cluster() *clusterpb.Cluster { return s.cluster }

// WidestWindow returns the largest sum of out-of-order window and future window that any tenant has
// had, in milliseconds. It bounds the difference between a sample's timestamp and its write time,
// apart from clock skew and latency.
func (s *clusterFacts) WidestWindow() int64 { return s.cluster.GetWidestWindowMs() }

// revisionKey encodes a revision as a tree key that sorts in revision order.
func revisionKey(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// StoreOf converts the number of a store to the type that slot tables use.
func StoreOf(number uint32) ring.Store { return ring.Store(number) }

// AllChanged marks all objects as changed, for example after a snapshot was restored.
var AllChanged = ChangedKeys{AllTenants: true, Rings: true, Members: true, Settings: true, Tokens: true}

// listedTenants is the maximum length of ChangedKeys.Tenants.
const listedTenants = 64

// touch marks tenants as changed.
func (k *ChangedKeys) touch(tenants ...string) {
	if k.AllTenants || len(k.Tenants)+len(tenants) > listedTenants {
		k.AllTenants, k.Tenants = true, nil
		return
	}
	k.Tenants = append(k.Tenants, tenants...)
}

// LostHistory reports whether a revision, such as the one at which a tenant was created, falls in a
// range of changes that were lost in a cluster recovery.
func (s *clusterFacts) LostHistory(rev uint64) bool {
	return slices.ContainsFunc(s.cluster.GetLostHistory(), func(l *clusterpb.LostHistory) bool {
		return rev > l.GetAfter() && rev < l.GetBefore()
	})
}
