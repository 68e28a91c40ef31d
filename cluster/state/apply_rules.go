package state

import (
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// putRules changes a tenant's rule files and returns their version. It never parses a file, because parsers
// differ between releases.
func putRules(e *edit, c *clusterpb.PutRules) (uint64, *clusterpb.Refusal) {
	id, before := c.GetTenant(), e.next
	if r := checkTenantID("tenant", id); r != nil {
		return 0, r
	}
	t := before.Tenant(id)
	switch {
	case t == nil:
		return 0, NotFound("there is no tenant %s", id)
	case c.GetIncarnation() != 0 && c.GetIncarnation() != t.GetIncarnation():
		return 0, Refuse(clusterpb.Refusal_CONFLICT_VERSION, "version", "conflict: tenant %s was deleted and created again", id)
	case e.expect("rules", id, t.GetRulesVersion()) != nil:
		return 0, Refuse(clusterpb.Refusal_CONFLICT_VERSION, "version", "conflict: the rules of tenant %s are at version %d", id, t.GetRulesVersion())
	}
	if r := changeRuleFiles(e, id, c); r != nil {
		return 0, r
	}
	if r := firstRefusal(checkTenantRules(&before, &e.next, id), checkClusterRules(before.ruleBytes, e.next.ruleBytes)); r != nil {
		return 0, r
	}
	version := e.next.Tenant(id).GetRulesVersion()
	if version == e.rev {
		e.setEvent("rules changed", id, "")
	}
	return version, nil
}

// changeRuleFiles stores and deletes a live tenant's files, without checking their total size. c may be nil.
func changeRuleFiles(e *edit, id string, c *clusterpb.PutRules) *clusterpb.Refusal {
	t, before := e.next.Tenant(id), e.next.ruleFiles
	named := map[string]bool{}
	for _, f := range c.GetFiles() {
		if r := firstRefusal(claimNamespace(named, "files", f.GetNamespace()), checkRuleFile(f)); r != nil {
			return r
		}
		if old := e.next.RuleFile(id, f.GetNamespace()); old == nil || old.GetText() != f.GetText() {
			next := copyOf(f)
			next.Tenant, next.Incarnation, next.Version = id, t.GetIncarnation(), e.rev
			next.ChangedMs, next.ChangedBy = e.timeMs, e.requester()
			e.next.ruleFiles = insert(e, e.next.ruleFiles, ruleFileKey(id, f.GetNamespace()), kindRuleFile, next)
			e.next.ruleBytes += ruleFileRoom(next) - ruleFileRoom(old)
			e.addFieldChanges("rules", id, ruleFileEventFields(old), ruleFileEventFields(next))
		}
	}
	for _, namespace := range c.GetDelete() {
		if r := claimNamespace(named, "delete", namespace); r != nil {
			return r
		}
		old := e.next.RuleFile(id, namespace)
		if old == nil {
			return NotFound("tenant %s has no rule namespace %s", id, Quote(namespace))
		}
		dropRuleFile(e, old)
	}
	for _, old := range e.next.RuleFiles(id) {
		if c.GetPrune() && !named[old.GetNamespace()] {
			dropRuleFile(e, old)
		}
	}
	if e.next.ruleFiles != before {
		next := copyOf(t)
		next.RulesVersion = e.rev
		e.updateTenantWithData(next)
	}
	return nil
}

// claimNamespace adds a namespace to the set of a command's namespaces, unless it is invalid or a duplicate.
func claimNamespace(named map[string]bool, field, namespace string) *clusterpb.Refusal {
	if err := CheckNamespace(namespace); err != nil {
		return Invalid(field, "%v", err)
	}
	if named[namespace] {
		return Invalid(field, "namespace %s is given twice", Quote(namespace))
	}
	named[namespace] = true
	return nil
}

func checkRuleFile(f *clusterpb.RuleFile) *clusterpb.Refusal {
	if size := ruleFileSize(f); size > MaxRuleFileBytes {
		return Invalid("files", "namespace %s has %d bytes with YAML aliases expanded: want at most %d; split the file", Quote(f.GetNamespace()), size, MaxRuleFileBytes)
	}
	if !utf8.ValidString(f.GetText()) {
		return Invalid("files", "the text of namespace %s is not UTF-8", Quote(f.GetNamespace()))
	}
	return nil
}

// checkTenantRules refuses a change that makes a tenant's rules grow beyond a bound. A tenant whose limit
// was lowered can still edit and remove rules.
func checkTenantRules(before, after *State, id string) *clusterpb.Refusal {
	usage := func(st *State) (rules, bytes int64) {
		for _, f := range st.RuleFiles(id) {
			rules += int64(f.GetRules())
			bytes += ruleFileRoom(f)
		}
		return rules, bytes
	}
	oldRules, oldBytes := usage(before)
	rules, bytes := usage(after)
	limit := after.TenantConfig(after.Tenant(id)).Limits.Rules
	if limit > 0 && rules > max(limit, oldRules) {
		return LimitReached("files", "tenant %s would have %d rules, but limits.rules is %d: remove rules or raise the limit", id, rules, limit)
	}
	if room := tenantRuleRoom(limit); bytes > max(room, oldBytes) {
		return LimitReached("files", "the rule files of tenant %s would take %d bytes, but it has room for %d (%d KiB times limits.rules, from %d to %d MiB): remove or shorten files",
			id, bytes, room, roomPerRule>>10, minTenantRoom>>20, maxTenantRoom>>20)
	}
	return nil
}

// checkClusterRules refuses a change that makes all rule files grow beyond the cluster's room. The files of
// deleted tenants count, so that undeleting never fails for lack of room.
func checkClusterRules(oldBytes, bytes int64) *clusterpb.Refusal {
	if bytes > max(MaxClusterRuleBytes, oldBytes) {
		return LimitReached("files", "the cluster's rule files would exceed %d MiB, including the files of tenants that can be undeleted: remove or shorten files", MaxClusterRuleBytes>>20)
	}
	return nil
}

func dropRuleFile(e *edit, f *clusterpb.RuleFile) {
	e.next.ruleFiles = remove(e, e.next.ruleFiles, ruleFileKey(f.GetTenant(), f.GetNamespace()), kindRuleFile)
	e.next.ruleBytes -= ruleFileRoom(f)
	e.addFieldChanges("rules", f.GetTenant(), ruleFileEventFields(f), nil)
}

// dropRuleFiles removes the files of a tenant whose deletion is final.
func dropRuleFiles(e *edit, tenant string) {
	for _, f := range e.next.StoredRuleFiles(tenant) {
		dropRuleFile(e, f)
	}
}

// ruleFileEventFields describes a file, which may be nil, without its text.
func ruleFileEventFields(f *clusterpb.RuleFile) []eventField {
	if f == nil {
		return nil
	}
	return []eventField{{field: "namespace " + f.GetNamespace(), value: fmt.Sprintf("%s (version %d)", Plural(int(f.GetRules()), "rule"), f.GetVersion())}}
}

// setEvaluators replaces the members that evaluate rules. It records no event, because a flapping member
// would displace operators' changes from the history.
func setEvaluators(e *edit, c *clusterpb.SetEvaluators) (uint64, *clusterpb.Refusal) {
	nodes := slices.Compact(slices.Sorted(slices.Values(c.GetNodes())))
	for _, name := range nodes {
		if e.next.Member(name) == nil {
			return 0, NotFound("there is no member %s", Quote(name))
		}
	}
	e.setCluster(func(cl *clusterpb.Cluster) { cl.Evaluators = nodes })
	return 0, nil
}

// dropEvaluator gives a member's rule groups to the other evaluators.
func dropEvaluator(e *edit, name string) {
	if i := slices.Index(e.next.cluster.GetEvaluators(), name); i >= 0 {
		e.setCluster(func(cl *clusterpb.Cluster) { cl.Evaluators = withoutObjectAt(cl.Evaluators, i) })
	}
}
