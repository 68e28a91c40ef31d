package state

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Bounds on rule files. A file's size is the larger of its text and its text with YAML aliases expanded.
const (
	// MaxRuleFileBytes is the maximum size of one file.
	MaxRuleFileBytes = 1 << 20
	// MaxClusterRuleBytes is the room for all files. It lets a restore fit into one command.
	MaxClusterRuleBytes = 16 << 20
	// ruleFileOverhead is added to each file's size, which bounds the number of files.
	ruleFileOverhead = 512
	// A tenant has roomPerRule bytes for each rule that limits.rules allows, within these bounds.
	roomPerRule   = 2 << 10
	minTenantRoom = MaxClusterRuleBytes / 4
	maxTenantRoom = MaxClusterRuleBytes - minTenantRoom

	maxNamespaceBytes = 255
)

// ruleFileKey returns a file's key in the tree. It needs no incarnation, because a deleted tenant's files
// are dropped before its ID is used again.
func ruleFileKey(tenant, namespace string) []byte { return []byte(tenant + "\x00" + namespace) }

// HasRules reports whether any live tenant has a rule file.
func (s *tenantSet) HasRules() (found bool) {
	walk(s.ruleFiles, nil, func(f *clusterpb.RuleFile) bool {
		found = s.Tenant(f.GetTenant()) != nil
		return !found
	})
	return found
}

// RuleTenants returns the sorted IDs of the live tenants that have rule files.
func (s *tenantSet) RuleTenants() (ids []string) {
	last := ""
	walk(s.ruleFiles, nil, func(f *clusterpb.RuleFile) bool {
		if f.GetTenant() != last && s.Tenant(f.GetTenant()) != nil {
			ids = append(ids, f.GetTenant())
		}
		last = f.GetTenant()
		return true
	})
	return ids
}

// RuleFiles returns a live tenant's rule files, sorted by namespace.
func (s *tenantSet) RuleFiles(tenant string) []*clusterpb.RuleFile {
	if s.Tenant(tenant) == nil {
		return nil
	}
	return s.StoredRuleFiles(tenant)
}

// StoredRuleFiles is like RuleFiles, but also returns the files of a deleted tenant.
func (s *tenantSet) StoredRuleFiles(tenant string) (files []*clusterpb.RuleFile) {
	s.ruleFiles.Root().WalkPrefix(ruleFileKey(tenant, ""), func(_ []byte, f *clusterpb.RuleFile) (stop bool) {
		files = append(files, f)
		return false
	})
	return files
}

// RuleFile returns a live tenant's rule file, or nil. Apply keeps the pointer while the file is unchanged.
func (s *tenantSet) RuleFile(tenant, namespace string) *clusterpb.RuleFile {
	if s.Tenant(tenant) == nil {
		return nil
	}
	f, _ := s.ruleFiles.Get(ruleFileKey(tenant, namespace))
	return f
}

func ruleFileSize(f *clusterpb.RuleFile) int64 {
	return max(int64(len(f.GetText())), int64(f.GetExpandedBytes()))
}

// ruleFileRoom returns the bytes that a file, which may be nil, takes of its tenant's and the cluster's room.
func ruleFileRoom(f *clusterpb.RuleFile) int64 {
	if f == nil {
		return 0
	}
	return ruleFileSize(f) + int64(len(f.GetNamespace())) + ruleFileOverhead
}

// tenantRuleRoom returns the room in bytes of a tenant with the given limits.rules.
func tenantRuleRoom(limit int64) int64 {
	if limit == 0 || limit > maxTenantRoom/roomPerRule {
		return maxTenantRoom
	}
	return max(limit*roomPerRule, minTenantRoom)
}

// CheckNamespace validates the name of a rule namespace. Spaces, slashes and non-ASCII text are valid,
// because users type these names into Grafana. Apply stores the error's text, so it must never change.
func CheckNamespace(name string) error {
	switch {
	case name == "" || len(name) > maxNamespaceBytes || !isPlainText(name):
		return fmt.Errorf("invalid namespace %s: want 1 to %d bytes of UTF-8 without control characters", Quote(name), maxNamespaceBytes)
	case name == "." || name == ".." || name == "/":
		return fmt.Errorf("invalid namespace %s: it cannot be part of a URL; choose another name", Quote(name))
	}
	return nil
}

// isPlainText reports whether s is UTF-8 without control characters, line separators and directional
// overrides. The result does not depend on Go's version of Unicode.
func isPlainText(s string) bool {
	return utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool {
		return unicode.IsControl(r) || r >= 0x2028 && r <= 0x202e || r >= 0x2066 && r <= 0x2069
	})
}
