// Package migrate translates a Thanos Receive hashrings.json to muster rings. It rejects a file if
// some tenant would be routed differently than in Thanos.
package migrate

import (
	"errors"
	"fmt"
	"net"
	"path"
	"slices"
	"strings"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cluster/state"
)

// Hashring is an entry of hashrings.json.
type Hashring struct {
	Name           string            `yaml:"hashring"`
	Tenants        []string          `yaml:"tenants"`
	Matcher        string            `yaml:"tenant_matcher_type"`
	Endpoints      []hashEndpoint    `yaml:"endpoints"`
	Algorithm      string            `yaml:"algorithm"`
	ExternalLabels map[string]string `yaml:"external_labels"`
	Shuffle        *shuffleSharding  `yaml:"shuffle_sharding_config"`
}

// HasEndpoint reports whether the hashring lists an endpoint with this address.
func (h Hashring) HasEndpoint(address string) bool {
	return slices.ContainsFunc(h.Endpoints, func(e hashEndpoint) bool { return e.Address == address })
}

type shuffleSharding struct {
	ShardSize    int               `yaml:"shard_size"`
	CacheSize    int               `yaml:"cache_size"`
	IgnoresZones bool              `yaml:"zone_awareness_disabled"`
	Overrides    []shuffleOverride `yaml:"overrides"`
}

type shuffleOverride struct {
	ShardSize int      `yaml:"shard_size"`
	Tenants   []string `yaml:"tenants"`
	Matcher   string   `yaml:"tenant_matcher_type"`
}

// hashEndpoint is a Thanos receiver. In the file it is either an object or a plain address.
type hashEndpoint struct {
	Address   string `yaml:"address"`
	CapnProto string `yaml:"capnproto_address"`
	Zone      string `yaml:"az"`
}

func (e *hashEndpoint) UnmarshalYAML(decode func(any) error) error {
	if decode(&e.Address) == nil {
		return nil
	}
	type endpoint hashEndpoint // a type without UnmarshalYAML, to avoid infinite recursion
	return decode((*endpoint)(e))
}

// Ring is a ring as the admin API represents it.
type Ring struct {
	Name              string   `json:"name"`
	Tenants           []string `json:"tenants"`
	ReplicationFactor int      `json:"replication_factor"`
	WriteQuorum       string   `json:"write_quorum"`
	Slots             int      `json:"slots"`
	Nodes             []string `json:"nodes"`
	Version           uint64   `json:"version,omitempty"`
	Changed           string   `json:"changed,omitempty"`
	ChangedBy         string   `json:"changed_by,omitempty"`
}

// Translation is the result of translating a hashrings.json.
type Translation struct {
	Rings []Ring
	Notes []string // human-readable notes on differences from Thanos
}

func (t *Translation) note(format string, args ...any) {
	t.Notes = append(t.Notes, fmt.Sprintf(format, args...))
}

// Translator translates hashrings for a specific cluster, given its members and existing rings.
type Translator struct {
	Nodes  []admin.Member
	NodeOf map[string]string // maps an endpoint to the node that the operator chose to replace it
	Rings  []Ring            // existing rings
	Factor int               // replication factor of new rings
	// ForceFactor applies the replication factor in Factor to existing rings too, not only to new
	// rings.
	ForceFactor bool
}

// factorOf returns the replication factor for a ring, which hashrings.json does not specify.
func (tr *Translator) factorOf(name string) int {
	i := slices.IndexFunc(tr.Rings, func(r Ring) bool { return r.Name == name })
	if tr.ForceFactor || i < 0 {
		return tr.Factor
	}
	return tr.Rings[i].ReplicationFactor
}

// catchAll returns the name of the existing ring that serves the tenants that no other ring claims.
func (tr *Translator) catchAll() string {
	for _, r := range tr.Rings {
		if len(r.Tenants) == 0 {
			return r.Name
		}
	}
	return state.DefaultRing
}

// Translate translates hashrings to rings. Thanos routes a tenant to the first matching hashring in
// the file, and a hashring without tenants matches every tenant. In muster, a name takes precedence
// over a pattern, and a longer literal prefix over a shorter one. Hashrings that Thanos would never
// use are omitted. Translate returns an error if any tenant would be routed differently.
func (tr *Translator) Translate(file []Hashring) (*Translation, error) {
	t := &Translation{}
	names, err := tr.ringNames(t, file)
	if err != nil {
		return nil, err
	}
	var problems []error
	patterns := knownPatterns{byText: map[string]tenantPattern{}}
	catchAll := -1 // index of the first hashring without tenants
	for i, h := range file {
		switch name := names[i]; {
		case catchAll >= 0:
			t.note("%s is left out: it follows %s, which matches every tenant, so Thanos never uses it", name, names[catchAll])
			continue
		case len(h.Tenants) == 0:
			catchAll = i
			if name != hashringName(h, i) {
				t.note("%s matches every tenant: it becomes ring %s", hashringName(h, i), name)
			}
		}
		o := Ring{Name: names[i], ReplicationFactor: tr.factorOf(names[i]), WriteQuorum: "majority"}
		var errs [2]error
		o.Tenants, errs[0] = t.tenants(names, i, h, &patterns)
		if len(h.Tenants) > 0 && len(o.Tenants) == 0 && errs[0] == nil {
			t.note("%s is left out: earlier hashrings match all its tenants", o.Name)
			continue
		}
		o.Nodes, errs[1] = tr.nodes(t, o.Name, h.Endpoints)
		problems = append(problems, errs[:]...)
		t.noteUnsupported(o.Name, h)
		t.Rings = append(t.Rings, o)
	}
	if err := errors.Join(problems...); err != nil {
		return nil, err
	}
	if catchAll < 0 {
		t.note("no hashring matches the remaining tenants: Thanos refuses them, but ring %s accepts them; to refuse tenants that were not created, run `muster settings set auto_create_tenants=false`", tr.catchAll())
	}
	tr.noteOtherRings(t)
	return t, t.checkRouting(patterns, names)
}

func hashringName(h Hashring, i int) string {
	if h.Name == "" {
		return fmt.Sprintf("hashring-%d", i)
	}
	return h.Name
}

// ringNames returns the ring name for each hashring. The first catch-all hashring maps to the
// cluster's existing catch-all ring.
func (tr *Translator) ringNames(t *Translation, file []Hashring) ([]string, error) {
	names := make([]string, len(file))
	found, catchAll := false, tr.catchAll()
	for i, h := range file {
		names[i] = hashringName(h, i)
		if h.Name == "" {
			t.note("hashring number %d has no name: it becomes %s", i+1, names[i])
		}
		switch {
		case len(h.Tenants) == 0 && !found:
			found, names[i] = true, catchAll
		case len(h.Tenants) > 0 && names[i] == catchAll:
			return nil, fmt.Errorf("hashring %s has tenants, but ring %s is the catch-all ring: rename the hashring in the file", names[i], catchAll)
		}
		if before := slices.Index(names[:i], names[i]); before >= 0 {
			return nil, fmt.Errorf("hashrings number %d and %d are both called %s: rename one in the file", before+1, i+1, names[i])
		}
	}
	return names, nil
}

// noteOtherRings adds a note for each existing ring that is not in the file. Such rings are kept.
func (tr *Translator) noteOtherRings(t *Translation) {
	for _, r := range tr.Rings {
		if len(r.Tenants) > 0 && !slices.ContainsFunc(t.Rings, func(o Ring) bool { return o.Name == r.Name }) {
			t.note("ring %s is not in the file and still claims %s; `muster ring delete %s` deletes it", r.Name, strings.Join(r.Tenants, ", "), r.Name)
		}
	}
}

// tenants returns a hashring's tenants, except those already matched by earlier hashrings, and
// records them in the set of known patterns.
func (t *Translation) tenants(names []string, at int, h Hashring, patterns *knownPatterns) ([]string, error) {
	name, glob := names[at], h.Matcher == "glob"
	if !glob && h.Matcher != "" && h.Matcher != "exact" {
		return nil, fmt.Errorf("%s: tenant_matcher_type %q: want exact or glob", name, h.Matcher)
	}
	var out []string
	for _, tenant := range h.Tenants {
		if glob {
			if _, err := path.Match(tenant, ""); err != nil {
				return nil, fmt.Errorf("%s: pattern %q: %w", name, tenant, err)
			}
		}
		if (!glob || literalPrefix(tenant) == tenant) && !state.ValidTenantID(tenant) {
			return nil, fmt.Errorf("%s: tenant %q: want letters, digits and ._:@=+-; for a pattern, add \"tenant_matcher_type\": \"glob\" to the file", name, tenant)
		}
		p := patternOf(tenant, at)
		if patterns.byText[tenant] == p {
			continue // duplicate entry in the same hashring
		}
		if first, found := patterns.coverOf(p); found {
			t.note("%s: tenant %s is left out: Thanos finds %s first", name, tenant, names[first.hashring])
			continue
		}
		patterns.add(p)
		out = append(out, tenant)
	}
	return out, nil
}

// knownPatterns holds the tenant names and patterns of the hashrings processed so far.
type knownPatterns struct {
	all, globs []tenantPattern
	byText     map[string]tenantPattern
}

func (k *knownPatterns) add(p tenantPattern) {
	k.all, k.byText[p.text] = append(k.all, p), p
	if !p.isName() {
		k.globs = append(k.globs, p)
	}
}

// coverOf reports whether earlier hashrings match every tenant that the pattern p matches, in which
// case Thanos never uses p. If so, it returns the first earlier pattern that overlaps p.
func (k *knownPatterns) coverOf(p tenantPattern) (tenantPattern, bool) {
	if same, found := k.byText[p.text]; found {
		return same, true
	}
	var globs []tenantPattern // collects the glob patterns of earlier hashrings; plain tenant names can never match all the tenants that a glob matches
	for _, e := range k.globs {
		if e.hashring < p.hashring && e.overlaps(p) {
			globs = append(globs, e)
			if p.isName() {
				return e, true
			}
		}
	}
	if len(globs) == 0 || p.hasOwnExample(globs) || matchesMore(append(globs, p)) {
		return tenantPattern{}, false
	}
	return globs[0], true
}

// checkRouting returns an error if some tenant would be routed to a different ring than in Thanos.
// That can happen only if patterns from two hashrings match the tenant.
func (t *Translation) checkRouting(patterns knownPatterns, names []string) error {
	ambiguous := slices.DeleteFunc(slices.Clone(patterns.all), func(p tenantPattern) bool {
		others := patterns.all
		if p.isName() {
			others = patterns.globs
		}
		return !slices.ContainsFunc(others, func(o tenantPattern) bool { return o.hashring != p.hashring && o.overlaps(p) })
	})
	id, thanos, muster, found, complete := findConflict(ambiguous)
	if !complete {
		t.note("the file has too many patterns to check that each tenant goes to the same ring as in Thanos: check some with `muster tenant ring ID`")
	}
	if !found {
		return nil
	}
	return fmt.Errorf("a tenant such as %s would go to another ring: Thanos uses pattern %s of %s, which is first, and muster %s of %s: a name wins, then the longest literal prefix, then the longest pattern. Name such tenants in the file, or change the patterns so that they do not overlap",
		id, thanos.text, names[thanos.hashring], muster.text, names[muster.hashring])
}

// nodes returns the nodes that replace the endpoints of a hashring.
func (tr *Translator) nodes(t *Translation, name string, endpoints []hashEndpoint) ([]string, error) {
	var nodes []string
	var problems []error
	if len(endpoints) == 0 { // use all nodes: files for thanos-receive-controller leave the endpoints empty
		for _, n := range tr.Nodes {
			nodes = append(nodes, n.Name)
		}
	}
	for _, e := range endpoints {
		n, err := tr.node(e.Address)
		if err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", name, err))
			continue
		}
		if slices.Contains(nodes, n.Name) {
			problems = append(problems, fmt.Errorf("%s: endpoint %s maps to node %s, which already replaces another endpoint", name, e.Address, n.Name))
			continue
		}
		nodes = append(nodes, n.Name)
		if e.Zone != "" && e.Zone != n.Zone {
			t.note("%s: endpoint %s has az %s, but node %s has zone %q: `muster cluster set %s --zone %s` changes it", name, e.Address, e.Zone, n.Name, n.Zone, n.Name, e.Zone)
		}
	}
	if err := errors.Join(problems...); err != nil {
		return nil, err
	}
	if rf := tr.factorOf(name); len(nodes) < rf {
		return nil, fmt.Errorf("%s has %d endpoints for replication factor %d: choose a lower factor with --replication-factor", name, len(nodes), rf)
	}
	return nodes, nil
}

// node returns the member that replaces an endpoint: the operator's choice, otherwise the member
// with that StoreAPI address or name, otherwise the only member on that host.
func (tr *Translator) node(endpoint string) (admin.Member, error) {
	host, _, err := net.SplitHostPort(endpoint)
	if err != nil {
		host = endpoint
	}
	want, chosen := tr.NodeOf[endpoint]
	var onHost []admin.Member
	for _, n := range tr.Nodes {
		if chosen && n.Name == want || !chosen && (n.StoreAddress == endpoint || n.Name == host) {
			return n, nil
		}
		if h, _, err := net.SplitHostPort(n.Address); err == nil && h == host {
			onHost = append(onHost, n)
		}
	}
	switch {
	case chosen:
		return admin.Member{}, fmt.Errorf("endpoint %s: %s is not a member", endpoint, want)
	case len(onHost) == 1:
		return onHost[0], nil
	default:
		return admin.Member{}, fmt.Errorf("endpoint %s is not the address of a member: choose the node with --node %s=NODE", endpoint, endpoint)
	}
}

// noteUnsupported adds a note for each hashring field that rings do not support.
func (t *Translation) noteUnsupported(name string, h Hashring) {
	if slices.ContainsFunc(h.Endpoints, func(e hashEndpoint) bool { return e.CapnProto != "" }) {
		t.note("%s: capnproto_address is ignored: nodes use gRPC", name)
	}
	if h.Algorithm != "" {
		t.note("%s: algorithm %s is ignored: muster places series with a slot table", name, h.Algorithm)
	}
	if len(h.ExternalLabels) > 0 {
		t.note("%s: external_labels are ignored: blocks have the tenant and replica labels", name)
	}
	if h.Shuffle != nil {
		t.note("%s: shuffle_sharding_config is ignored (shard_size %d, %d overrides): the tenant setting shards keeps a tenant on few nodes", name, h.Shuffle.ShardSize, len(h.Shuffle.Overrides))
	}
}

// literalPrefix returns the part of a pattern before its first special character.
func literalPrefix(pattern string) string {
	if i := strings.IndexAny(pattern, `*?[\`); i >= 0 {
		return pattern[:i]
	}
	return pattern
}
