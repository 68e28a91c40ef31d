package state

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// ObjectDifference is an object that a restore would change.
type ObjectDifference struct {
	// Kind is settings, ring, tenant, rules or token. The name of rules is TENANT/NAMESPACE.
	Kind string `json:"kind"`
	// Change is "+" if the object is recreated, "~" if it is modified, and "-" if it is deleted.
	Change string `json:"change"`
	Name   string `json:"name"`
	Detail string `json:"detail,omitempty"`
}

// Difference lists the changes that a restore would make to the live state's settings, rings,
// tenants, rule files and user tokens. Members, stores and slots are never restored.
type Difference struct {
	Objects []ObjectDifference
	// Notes are messages for the operator about objects that the restore skips and data that it
	// deletes.
	Notes []string
	// Warnings name each token that the restore revokes, omits or makes valid again, or that misses a restored tenant.
	Warnings []string

	options RestoreOptions
	change  clusterpb.RestoreState
	// keptRules names the live rule files that the snapshot lacks and the restore keeps.
	keptRules []string
}

// Empty reports whether there is nothing to restore.
func (d *Difference) Empty() bool { return len(d.Objects) == 0 }

// RestoreOptions selects the objects that a restore changes.
type RestoreOptions struct {
	// Prune deletes the objects that exist only in the live state, except for operators' tokens.
	Prune bool
	// KeepTokens leaves the access settings, and the tokens of operators and of existing tenants, as they are, even with Prune.
	KeepTokens bool
	// NowMs is the time, in Unix milliseconds, at which expired tokens are not restored.
	NowMs int64
}

// Compare returns the changes that make the live state match the state from a snapshot file.
func Compare(live, file *State, o RestoreOptions) *Difference {
	d := &Difference{options: o}
	d.settings(live, file)
	d.rings(live, file, o.Prune)
	d.tenants(live, file, o.Prune)
	d.uncoveredTenants(live, file)
	d.operatorTokens(live, file)
	d.retentions(live, file, func(c TenantConfig) int64 { return c.ConfiguredRetention }, "retention", "samples")
	d.retentions(live, file, TenantConfig.EventualBucketRetention, "bucket retention", "blocks from the bucket")
	return d
}

// Command returns the command that restores the objects that differ from the snapshot.
func (d *Difference) Command(h ArchiveHeader) *clusterpb.RestoreState {
	d.change.Source = fmt.Sprintf("snapshot of %s, %s, revision %d", h.Cluster, h.Time.Format(time.RFC3339), h.Revision)
	return &d.change
}

func (d *Difference) add(kind, change, name, detail string) {
	d.Objects = append(d.Objects, ObjectDifference{kind, change, name, detail})
}

func (d *Difference) notef(format string, args ...any) {
	d.Notes = append(d.Notes, fmt.Sprintf(format, args...))
}

func (d *Difference) warnf(format string, args ...any) {
	d.Warnings = append(d.Warnings, fmt.Sprintf(format, args...))
}

func (d *Difference) settings(live, file *State) {
	was, is := copyOf(live.Settings()), copyOf(file.Settings())
	if was.GetTenantLabel() != is.GetTenantLabel() || was.GetReplicaLabel() != is.GetReplicaLabel() {
		d.notef("the labels %s and %s stay: blocks in the bucket carry them", was.GetTenantLabel(), was.GetReplicaLabel())
	}
	is.TenantLabel, is.ReplicaLabel = was.GetTenantLabel(), was.GetReplicaLabel()
	if is.GetHistory() == "" {
		is.History = was.GetHistory()
	}
	if is.GetIgnoredExternalLabels() == nil && was.GetIgnoredExternalLabels() != nil {
		is.IgnoredExternalLabels = &clusterpb.LabelNames{} // an absent list would be left unchanged
	}
	if live.Supports(SafeDefaults) && !file.Supports(SafeDefaults) {
		SetSafeDefaults(is, JoinNetworks(TrustedNetworksOf(was), PrivateNetworks()))
	}
	if d.options.KeepTokens {
		d.keepAccess(was, is)
	}
	is.FormerRetention, is.FormerBucketRetention = nil, nil // State.Apply computes these fields itself, and older nodes do not support them
	detail := describeChanges(settingsEventFields(was), settingsEventFields(is)).String()
	if detail == "" {
		return
	}
	d.change.Settings, d.change.SettingsVersion = is, was.GetVersion()
	d.add("settings", "~", "", detail)
}

// keepAccess copies the live access settings to the snapshot's settings.
func (d *Difference) keepAccess(live, file *clusterpb.Settings) {
	saved := settingsEventFields(file)
	file.TenantAuth = live.GetTenantAuth()
	file.TenantCertificateField = live.GetTenantCertificateField()
	file.TrustedNetworks = live.GetTrustedNetworks()
	if skipped := describeChanges(settingsEventFields(file), saved); len(skipped) > 0 {
		d.notef("access settings stay as they are; --keep-tokens=false would also change: %s", Truncate(skipped.String(), 500))
	}
}

// retentions adds a message for the operator about tenants that lose samples because the
// restore shortens the retention that valueOf selects.
func (d *Difference) retentions(live, file *State, valueOf func(TenantConfig) int64, name, lost string) {
	var ids []string
	live.WalkTenantsWithData(func(t *clusterpb.Tenant) {
		if live.Tenant(t.GetId()) == nil && !undeletes(live, file, t.GetId()) {
			return
		}
		if ShorterRetention(valueOf(file.TenantConfig(cmp.Or(file.Tenant(t.GetId()), t))), valueOf(live.TenantConfig(t))) {
			ids = append(ids, t.GetId())
		}
	})
	if len(ids) == 0 {
		return
	}
	when := "at once"
	if file.DeletionDelay() > 0 {
		when = "after deletion_delay"
	}
	d.notef("%d tenants get a shorter %s, which deletes their older %s %s: %s; `muster tenant set ID --%s R --dry-run` says how much",
		len(ids), name, lost, when, Truncate(strings.Join(ids, ", "), 300), strings.ReplaceAll(name, " ", "-"))
}

func (d *Difference) rings(live, file *State, prune bool) {
	for _, r := range file.Rings() {
		is := &clusterpb.PutRing{
			Name: r.Spec.GetName(), Tenants: slices.Clone(r.Spec.GetTenants()), ReplicationFactor: r.Spec.GetReplicationFactor(),
			WriteQuorum: r.Spec.GetWriteQuorum(), Nodes: d.nodesOf(live, r),
		}
		old := live.Ring(is.GetName())
		if old == nil {
			is.Slots = uint32(r.Table.Slots())
			d.change.Rings = append(d.change.Rings, &clusterpb.RestoredRing{Ring: is})
			d.add("ring", "+", is.GetName(), ringChanges(nil, is))
			continue
		}
		if detail := ringChanges(old.Spec, is); detail != "" {
			d.change.Rings = append(d.change.Rings, &clusterpb.RestoredRing{Ring: is, Version: old.Spec.GetVersion()})
			d.add("ring", "~", is.GetName(), detail)
		}
	}
	var kept []string
	for _, r := range live.Rings() {
		switch {
		case file.Ring(r.Spec.GetName()) != nil:
		case prune:
			d.change.Rings = append(d.change.Rings, &clusterpb.RestoredRing{
				Ring: &clusterpb.PutRing{Name: r.Spec.GetName()}, Version: r.Spec.GetVersion(), Delete: true,
			})
			d.add("ring", "-", r.Spec.GetName(), "")
		default:
			kept = append(kept, r.Spec.GetName())
		}
	}
	d.noteKept("rings", kept, "")
}

// nodesOf returns a snapshot ring's node list without former members. If too few nodes remain for
// the replication factor, it returns the live ring's list, or nil (all nodes) if there is no live
// ring.
func (d *Difference) nodesOf(live *State, r *Ring) []string {
	list := r.Spec.GetNodes()
	left := slices.DeleteFunc(slices.Clone(list), func(n string) bool { return live.Member(n) == nil })
	switch old := live.Ring(r.Spec.GetName()); {
	case len(left) == len(list):
		return left
	case len(left) >= r.RF():
		d.notef("ring %s: its node list %s is restored without the nodes that are no longer members", r.Spec.GetName(), strings.Join(list, ","))
		return left
	case old != nil:
		d.notef("ring %s: its node list %s names too few members and is not restored", r.Spec.GetName(), strings.Join(list, ","))
		return slices.Clone(old.Spec.GetNodes())
	default:
		d.notef("ring %s: its node list %s names too few members: it is restored with all nodes", r.Spec.GetName(), strings.Join(list, ","))
		return nil
	}
}

func ringChanges(was *clusterpb.Ring, is *clusterpb.PutRing) string {
	return describeChanges(ringEventFields(was), ringEventFields(specOfRing(is, 0))).String()
}

// undeletes reports whether a restore brings back a deleted tenant with its samples.
func undeletes(live, file *State, id string) bool {
	return live.Tombstone(id).GetPruned() && file.Tenant(id) != nil
}

func (d *Difference) tenants(live, file *State, prune bool) {
	back := 0
	var held []string // deleted tenants whose samples are still there
	file.WalkTenants("", func(t *clusterpb.Tenant) bool {
		is := &clusterpb.RestoredTenant{Id: t.GetId(), State: t.GetState(), Spec: t.GetSpec(), Tokens: d.tenantTokens(live, file, t.GetId())}
		if undeletes(live, file, t.GetId()) {
			detail := fmt.Sprintf("undeleted with its samples and %s", Plural(len(is.GetTokens()), "token"))
			if changes := tenantChanges(live.TenantWithData(t.GetId()), t, is.GetTokens()); changes != "" {
				detail += "; " + changes
			}
			d.add("tenant", "+", t.GetId(), detail)
			is.Undelete = true
			is.Rules = d.rules(live, file, t.GetId(), prune)
			d.change.Tenants = append(d.change.Tenants, is)
			return true
		}
		old := live.Tenant(t.GetId())
		if old == nil {
			back++
			if live.TenantWithData(t.GetId()) != nil {
				held = append(held, t.GetId())
			}
			d.change.Tenants = append(d.change.Tenants, is)
			d.add("tenant", "+", t.GetId(), fmt.Sprintf("%s, %d tokens", TenantStateText(t.GetState()), len(is.GetTokens())))
			is.Rules = d.rules(live, file, t.GetId(), prune)
			return true
		}
		detail := tenantChanges(old, t, is.GetTokens())
		if detail != "" {
			d.add("tenant", "~", t.GetId(), detail)
		}
		is.Version, is.Rules = old.GetVersion(), d.rules(live, file, t.GetId(), prune)
		if detail != "" || is.GetRules() != nil {
			d.change.Tenants = append(d.change.Tenants, is)
		}
		return true
	})
	if back > 0 {
		d.notef("%d tenants are restored as new incarnations, without their old samples", back)
	}
	if len(held) > 0 {
		d.notef("deleted tenants whose samples are still kept: %s; a restore discards the samples, so run `muster tenant undelete` first", ShortList(held))
	}
	var kept []string
	live.WalkTenants("", func(t *clusterpb.Tenant) bool {
		switch {
		case file.Tenant(t.GetId()) != nil:
		case prune:
			d.change.Tenants = append(d.change.Tenants, &clusterpb.RestoredTenant{
				Id: t.GetId(), Version: t.GetVersion(), Delete: true, Pruned: true,
			})
			d.add("tenant", "-", t.GetId(), "its samples are deleted")
		default:
			kept = append(kept, t.GetId())
		}
		return true
	})
	d.noteKept("tenants", kept, ", and their samples")
	d.noteKept("rule namespaces", d.keptRules, "")
}

// rules returns the change that restores a tenant's rule files, or nil if none is needed.
func (d *Difference) rules(live, file *State, id string, prune bool) *clusterpb.PutRules {
	put := &clusterpb.PutRules{}
	for _, f := range file.RuleFiles(id) {
		name, count := id+"/"+f.GetNamespace(), Plural(int(f.GetRules()), "rule")
		switch old := live.RuleFile(id, f.GetNamespace()); {
		case old == nil:
			d.add("rules", "+", name, count)
		case old.GetText() != f.GetText():
			d.add("rules", "~", name, fmt.Sprintf("%d -> %s", old.GetRules(), count))
		default:
			continue
		}
		put.Files = append(put.Files, f)
	}
	existing := live.RuleFiles(id)
	if undeletes(live, file, id) {
		existing = live.StoredRuleFiles(id)
	}
	for _, f := range existing {
		switch name := id + "/" + f.GetNamespace(); {
		case file.RuleFile(id, f.GetNamespace()) != nil:
		case prune:
			put.Delete = append(put.Delete, f.GetNamespace())
			d.add("rules", "-", name, "")
		default:
			d.keptRules = append(d.keptRules, name)
		}
	}
	if len(put.GetFiles())+len(put.GetDelete()) == 0 {
		return nil
	}
	return put
}

// noteKept adds a message for the operator about objects that exist in the live state but not in
// the snapshot.
func (d *Difference) noteKept(what string, names []string, with string) {
	if len(names) > 0 {
		d.notef("%d live %s are not in the snapshot and stay: %s; --prune deletes them%s", len(names), what, ShortList(names), with)
	}
}

// ShortList formats the first five names, followed by the number of remaining names.
func ShortList(names []string) string {
	const shown = 5
	if len(names) <= shown {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:shown], ", "), len(names)-shown)
}

// tenantChanges describes the restore of a tenant, which gets the given tokens.
func tenantChanges(was, is *clusterpb.Tenant, tokens []*clusterpb.TenantToken) string {
	w := describeChanges(tenantFieldsWithoutTokens(was), tenantFieldsWithoutTokens(is))
	return append(w, tokenChanges(was.GetTokens(), tokens)...).String()
}

// changeTexts describes changes of an object, field by field.
type changeTexts []string

func (w changeTexts) String() string { return strings.Join(w, "; ") }

// describeChanges returns a text for each field that differs between two versions of an object.
func describeChanges(before, after []eventField) changeTexts {
	none := func(f eventField) string { return cmp.Or(f.value, strings.Join(f.list, ","), "none") }
	var w changeTexts
	for i, is := range after {
		var was eventField
		if i < len(before) {
			was = before[i]
		}
		switch b, a := none(was), none(is); {
		case len(before) == 0:
			w = append(w, is.field+" "+a)
		case a != b:
			w = append(w, fmt.Sprintf("%s %s -> %s", is.field, b, a))
		}
	}
	return w
}

// tenantFieldsWithoutTokens returns a tenant's event fields except its tokens. Tokens are compared
// by hash instead, because two tokens with the same name may differ.
func tenantFieldsWithoutTokens(t *clusterpb.Tenant) []eventField {
	return slices.DeleteFunc(tenantEventFields(t), func(f eventField) bool { return f.field == "tokens" })
}
