package ruler

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/rulefmt"

	"github.com/muster-metrics/muster/cluster/ruler/rulefile"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

const defaultInterval = time.Minute

// A Key identifies a rule group.
type Key struct {
	Tenant      string
	Incarnation uint64
	Namespace   string
	Group       string
}

// A Definition is a rule group as the control state has it.
type Definition struct {
	Key
	// Spec must not be modified. Its interval and query offset may be unset.
	Spec *rulefmt.RuleGroup
	// Owner is the node that evaluates the group. It is empty if the tenant is suspended or there is no evaluator.
	Owner string
}

// Interval returns the time between two evaluations.
func (d Definition) Interval() time.Duration {
	return cmp.Or(time.Duration(d.Spec.Interval), defaultInterval)
}

// QueryOffset returns how long before an evaluation's time its samples are read and written.
func (d Definition) QueryOffset() time.Duration {
	if d.Spec.QueryOffset == nil {
		return state.DefaultQueryOffset
	}
	return time.Duration(*d.Spec.QueryOffset)
}

// WithOffset returns a group as it applies in a tenant whose rules.query_offset is offset. It does not modify the group.
func WithOffset(g *rulefmt.RuleGroup, offset time.Duration) *rulefmt.RuleGroup {
	if g.QueryOffset != nil || offset == state.DefaultQueryOffset {
		return g
	}
	changed := *g
	changed.QueryOffset = new(model.Duration(offset))
	return &changed
}

// ExceedsLookback reports whether the group's newest result can be too old for an instant query.
func (d Definition) ExceedsLookback() bool { return d.Interval() > lookback-d.QueryOffset() }

// Definitions returns a tenant's groups, sorted by namespace and then in the order of their file.
func (r *Ruler) Definitions(st *state.State, tenant string) (all []Definition) {
	nodes := candidates(st, tenant)
	offset := st.RuleOptions(st.Tenant(tenant)).QueryOffset
	for _, file := range st.RuleFiles(tenant) {
		groups, _ := r.files.groups(file) // Report names a file that this release cannot read
		for i := range groups {
			key := Key{tenant, file.GetIncarnation(), file.GetNamespace(), groups[i].Name}
			all = append(all, Definition{key, WithOffset(&groups[i], offset), ownerAmong(nodes, key)})
		}
	}
	return all
}

// definition returns one group. Its Spec is nil if the group does not exist.
func (r *Ruler) definition(st *state.State, key Key) Definition {
	d := Definition{Key: key}
	if st.Tenant(key.Tenant).GetIncarnation() != key.Incarnation {
		return d
	}
	d.Owner = ownerAmong(candidates(st, key.Tenant), key)
	if file := st.RuleFile(key.Tenant, key.Namespace); file != nil {
		groups, _ := r.files.groups(file)
		if i := slices.IndexFunc(groups, func(g rulefmt.RuleGroup) bool { return g.Name == key.Group }); i >= 0 {
			d.Spec = WithOffset(&groups[i], st.RuleOptions(st.Tenant(key.Tenant)).QueryOffset)
		}
	}
	return d
}

// candidates returns the evaluators that have replicas of a tenant, or all evaluators if none has.
func candidates(st *state.State, tenant string) []string {
	t := st.Tenant(tenant)
	if t == nil || t.GetState() == clusterpb.TenantState_TENANT_SUSPENDED {
		return nil
	}
	all := st.Cluster().GetEvaluators()
	table := st.TableOf(t, t.GetRoute())
	if table == nil {
		return all
	}
	held := table.Held()
	replicas := slices.DeleteFunc(slices.Clone(all), func(node string) bool { return held[state.StoreOf(st.Member(node).GetStore())] == 0 })
	if len(replicas) == 0 {
		return all
	}
	return replicas
}

// ownerAmong chooses a node by rendezvous hashing. All releases must make the same choice.
func ownerAmong(nodes []string, key Key) (owner string) {
	var highest uint64
	for _, node := range nodes {
		if score := xxhash.Sum64String(node + "\x00" + key.Tenant + "\x00" + key.Namespace + "\x00" + key.Group); score >= highest {
			owner, highest = node, score
		}
	}
	return owner
}

// fileCache decodes each rule file once.
type fileCache struct {
	mu      sync.Mutex
	decoded map[*clusterpb.RuleFile]func() ([]rulefmt.RuleGroup, error)
}

func (c *fileCache) groups(file *clusterpb.RuleFile) ([]rulefmt.RuleGroup, error) {
	c.mu.Lock()
	decode := c.decoded[file]
	if decode == nil {
		decode = sync.OnceValues(func() ([]rulefmt.RuleGroup, error) { return rulefile.Decode(file.GetText()) })
		if c.decoded == nil {
			c.decoded = map[*clusterpb.RuleFile]func() ([]rulefmt.RuleGroup, error){}
		}
		c.decoded[file] = decode
	}
	c.mu.Unlock()
	return decode()
}

// trim forgets the files that the state no longer has.
func (c *fileCache) trim(st *state.State) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.decoded, func(file *clusterpb.RuleFile, _ func() ([]rulefmt.RuleGroup, error)) bool {
		return st.RuleFile(file.GetTenant(), file.GetNamespace()) != file
	})
}
