package state

import (
	"slices"
	"strconv"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/proto/sendergroup"
)

// Limits for a tenant's HA deduplication options.
const (
	maxFailover      = hour
	maxSenderGroups  = 100_000
	maxClusterLabels = 8
)

// HA returns a tenant's HA deduplication options with defaults applied, or nil if deduplication is
// off.
func (s *settingsValue) HA(t *clusterpb.Tenant) *sendergroup.Options {
	return sendergroup.Resolve(t.GetSpec().GetHa(), s.settings.GetTenantDefaults().GetHa())
}

// WalkSenderGroups calls f for each unexpired group of redundant senders (an HA pair, for example)
// of the tenants that use HA deduplication.
func (s *State) WalkSenderGroups(now int64, f func(*clusterpb.Tenant, *clusterpb.SenderGroup)) {
	s.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if len(t.GetSenderGroups()) == 0 || s.HA(t) == nil {
			return true
		}
		for _, g := range t.GetSenderGroups() {
			if !sendergroup.Expired(g, now) {
				f(t, g)
			}
		}
		return true
	})
}

// chooseSenders records, for HA deduplication, which sender of each redundant group a node has
// chosen to accept samples from. These are automatic changes, so tenants keep their versions and no
// event is recorded; such events could push all others out of the event history.
func chooseSenders(e *edit, c *clusterpb.ChooseSenders) (uint64, *clusterpb.Refusal) {
	var order []string
	byTenant := map[string][]*clusterpb.SenderChoice{}
	for _, choice := range c.GetChoices() {
		for _, name := range []string{choice.GetGroup(), choice.GetPreferred()} {
			if name == "" || len(name) > sendergroup.MaxNameBytes {
				return 0, Invalid("choices", "%s: want the name of a group or sender, at most %d bytes", Quote(name), sendergroup.MaxNameBytes)
			}
		}
		if t := e.next.Tenant(choice.GetTenant()); t == nil || t.GetIncarnation() != choice.GetIncarnation() || e.next.HA(t) == nil {
			continue
		}
		if byTenant[choice.GetTenant()] == nil {
			order = append(order, choice.GetTenant())
		}
		byTenant[choice.GetTenant()] = append(byTenant[choice.GetTenant()], choice)
	}
	for _, id := range order {
		t := &clusterpb.Tenant{} // copy the tenant shallowly: a deep copy of 10,000 sender groups takes 10ms
		e.next.Tenant(id).ProtoReflect().Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
			t.ProtoReflect().Set(field, v)
			return true
		})
		t.SenderGroups = slices.DeleteFunc(slices.Clone(t.SenderGroups), func(g *clusterpb.SenderGroup) bool { return sendergroup.Expired(g, e.timeMs) })
		most := e.next.HA(t).MaxGroups
		for _, choice := range byTenant[id] {
			t.SenderGroups = withChoice(t.SenderGroups, most, choice, e.timeMs)
		}
		e.next.tenants = insert(e, e.next.tenants, []byte(id), kindTenant, t)
		e.changed.touch(id)
	}
	return 0, nil
}

// withChoice applies a node's choice of the preferred HA sender to a tenant's sender groups. It may
// modify the list, but copies a group before changing it. If two nodes choose based on the same
// state, the first choice wins.
func withChoice(groups sendergroup.List, most int, c *clusterpb.SenderChoice, now int64) sendergroup.List {
	at, found := groups.Search(c.GetGroup())
	if !found {
		if len(groups) >= most {
			return groups
		}
		return slices.Insert(groups, at, &clusterpb.SenderGroup{Name: c.GetGroup(), Preferred: c.GetPreferred(), SinceMs: now, SeenMs: now, FilledUntilMs: c.GetFilledUntilMs()})
	}
	g := copyOf(groups[at])
	groups[at], g.SeenMs, g.FilledUntilMs = g, now, max(g.GetFilledUntilMs(), c.GetFilledUntilMs())
	if c.GetPrevious() == g.GetPreferred() && c.GetPreferred() != g.GetPreferred() {
		g.Preferred, g.Previous, g.Reason, g.SinceMs = c.GetPreferred(), c.GetPrevious(), c.GetReason(), now
	}
	return groups
}

// checkHA validates the HA options that are set. prefix is prepended to field names in refusals.
func checkHA(prefix string, o *clusterpb.HAOptions) *clusterpb.Refusal {
	switch {
	case o == nil:
		return nil
	case o.FailoverMs != nil && (o.GetFailoverMs() < second || o.GetFailoverMs() > maxFailover):
		return Invalid(prefix+"failover", "%sfailover of %d ms: want a second to an hour", prefix, o.GetFailoverMs())
	case o.MaxGroups != nil && (o.GetMaxGroups() < 1 || o.GetMaxGroups() > maxSenderGroups):
		return Invalid(prefix+"max_groups", "%smax_groups %d: want 1 to %d", prefix, o.GetMaxGroups(), maxSenderGroups)
	case len(o.GetClusterLabels()) > maxClusterLabels:
		return Invalid(prefix+"cluster_labels", "%scluster_labels has %d labels: want at most %d", prefix, len(o.GetClusterLabels()), maxClusterLabels)
	}
	if o.ReplicaLabel != nil {
		if r := checkSenderLabel(prefix+"replica_label", o.GetReplicaLabel()); r != nil {
			return r
		}
	}
	var taken []string
	for _, name := range o.GetClusterLabels() {
		if r := checkSenderLabel(prefix+"cluster_labels", name); r != nil {
			return r
		}
		if slices.Contains(taken, name) {
			return Invalid(prefix+"cluster_labels", "%scluster_labels: %s is named twice", prefix, Quote(name))
		}
		taken = append(taken, name)
	}
	return nil
}

// checkHALabels refuses HA options in which, after applying defaults, the replica label is also a
// cluster label. The whose argument is the tenant's ID, or "" when checking the defaults.
func checkHALabels(field, whose string, own, all *clusterpb.HAOptions) *clusterpb.Refusal {
	o := sendergroup.Merge(own, all)
	if !o.MergesGroups() {
		return nil
	}
	if whose != "" {
		whose = " of tenant " + whose
	}
	return Invalid(field, "%s: %s would be the replica label%s and one of the cluster labels: set ha.cluster_labels to labels that both senders have in common", field, Quote(o.ReplicaLabel), whose)
}

// checkHADefaults runs checkHALabels on new defaults, alone and combined with each tenant's
// options.
func checkHADefaults(st *State, all *clusterpb.HAOptions) *clusterpb.Refusal {
	const field = "tenant_defaults.ha"
	r := checkHALabels(field, "", nil, all)
	st.WalkTenants("", func(t *clusterpb.Tenant) bool {
		if own := t.GetSpec().GetHa(); own != nil && r == nil {
			r = checkHALabels(field, t.GetId(), own, all)
		}
		return r == nil
	})
	return r
}

func checkSenderLabel(field, name string) *clusterpb.Refusal {
	if labelName.MatchString(name) && name != "__name__" {
		return nil
	}
	return Invalid(field, "%s %s: want the name of an external label of the senders: letters, digits and _, not beginning with a digit", field, Quote(name))
}

func haEventFields(prefix string, o *clusterpb.HAOptions) []eventField {
	enabled := ""
	if o == nil {
		o = &clusterpb.HAOptions{}
	} else {
		enabled = strconv.FormatBool(o.Enabled == nil || o.GetEnabled())
	}
	return []eventField{
		{field: prefix + "enabled", value: enabled},
		{field: prefix + "replica_label", value: o.GetReplicaLabel()},
		{field: prefix + "cluster_labels", list: o.GetClusterLabels()},
		{field: prefix + "failover", value: textIfSet(o.FailoverMs, durationText)},
		{field: prefix + "max_groups", value: textIfSet(o.MaxGroups, numberText)},
	}
}
