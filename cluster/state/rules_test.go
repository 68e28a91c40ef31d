package state

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func ruleFile(namespace string, rules, expanded uint32) *clusterpb.RuleFile {
	return &clusterpb.RuleFile{Namespace: namespace, Text: fmt.Sprint("content ", rules, expanded), Rules: rules, ExpandedBytes: expanded}
}

func putFiles(tenant string, files ...*clusterpb.RuleFile) *clusterpb.PutRules {
	return &clusterpb.PutRules{Tenant: tenant, Files: files}
}

// putMiB returns a command whose files take exactly n MiB of room.
func putMiB(tenant string, n int) *clusterpb.PutRules {
	put := putFiles(tenant)
	for i := range n {
		put.Files = append(put.Files, ruleFile(fmt.Sprintf("%02d", i), 1, 1<<20-ruleFileOverhead-2))
	}
	return put
}

func limitRules(tenant string, n int64) *clusterpb.PutTenant {
	return &clusterpb.PutTenant{Id: tenant, Spec: &clusterpb.TenantSpec{Limits: &clusterpb.Limits{Rules: &n}}}
}

func withRuleOptions(o *clusterpb.RuleOptions) *clusterpb.PutTenant {
	return &clusterpb.PutTenant{Id: "a", Spec: &clusterpb.TenantSpec{Rules: o}}
}

// rulesCluster has two tenants, of which one ID is a prefix of the other.
func rulesCluster(t *testing.T) *history {
	h := newCluster(t, 1, 3)
	h.do(&clusterpb.RaiseVersion{Version: 7})
	h.do(&clusterpb.PutTenant{Id: "a"})
	h.do(&clusterpb.PutTenant{Id: "ab"})
	return h
}

func (h *history) namespaces(tenant string) (names []string) {
	for _, f := range h.state.RuleFiles(tenant) {
		names = append(names, f.GetNamespace())
	}
	return names
}

// checkRulesSound checks that no file outlives its tenant and no evaluator its member.
func checkRulesSound(t testing.TB, s *State) {
	t.Helper()
	var room int64
	for _, f := range listFrom(s.ruleFiles, nil) {
		room += ruleFileRoom(f)
		require.Equal(t, f.GetIncarnation(), s.TenantWithData(f.GetTenant()).GetIncarnation())
	}
	require.Equal(t, room, s.ruleBytes)
	for _, name := range s.Cluster().GetEvaluators() {
		require.NotNil(t, s.Member(name))
	}
}

func TestPutRulesIsAtomicAndIdempotent(t *testing.T) {
	h := rulesCluster(t)
	tenant := h.state.Tenant("a")
	h.do(putFiles("ab", ruleFile("other", 1, 0)))
	put := putFiles("a", ruleFile("y", 2, 0), ruleFile("x", 1, 0))
	version := h.version(0).do(put).Version
	require.Equal(t, []string{"x", "y"}, h.namespaces("a"))
	require.Equal(t, []string{"a", "ab"}, h.state.RuleTenants())
	require.Equal(t, tenant.GetVersion(), h.state.Tenant("a").GetVersion())
	require.Equal(t, fmt.Sprintf("namespace y=2 rules (version %d)", version), ChangeText(h.state.Event(version).GetChanges()[0]))
	require.NotContains(t, h.state.Event(version).String(), "content")

	x, before := h.state.RuleFile("a", "x"), objects(h.state)
	require.Equal(t, version, h.do(put).Version)
	require.Equal(t, before, objects(h.state))

	z := []*clusterpb.RuleFile{ruleFile("z", 1, 0)}
	h.version(0).refused(clusterpb.Refusal_CONFLICT_VERSION, "version", put)
	h.refused(clusterpb.Refusal_CONFLICT_VERSION, "version", &clusterpb.PutRules{Tenant: "a", Incarnation: 1, Files: z})
	h.refused(clusterpb.Refusal_NOT_FOUND, "", putFiles("nobody", z...))
	h.refused(clusterpb.Refusal_NOT_FOUND, "", &clusterpb.PutRules{Tenant: "a", Files: z, Delete: []string{"x", "other"}})
	h.refused(clusterpb.Refusal_INVALID, "delete", &clusterpb.PutRules{Tenant: "a", Files: z, Delete: []string{"z"}})
	h.refused(clusterpb.Refusal_INVALID, "files", putFiles("a", z[0], z[0]))

	h.version(int64(version)).do(&clusterpb.PutRules{Tenant: "a", Incarnation: tenant.GetIncarnation(), Files: put.GetFiles()[1:], Prune: true})
	require.Equal(t, []string{"x"}, h.namespaces("a"))
	require.Equal(t, []string{"other"}, h.namespaces("ab"))
	require.Equal(t, h.rev, h.state.Tenant("a").GetRulesVersion())
	require.Same(t, x, h.state.RuleFile("a", "x"))
}

func TestRuleNamespaces(t *testing.T) {
	h := rulesCluster(t)
	longest := strings.Repeat("n", maxNamespaceBytes)
	for _, name := range []string{"", ".", "..", "/", "a\nb", "a\x00", "\x1b[2J", "\xff", "a\u202eb", longest + "n"} {
		h.refused(clusterpb.Refusal_INVALID, "files", putFiles("a", ruleFile(name, 1, 0)))
	}
	for _, name := range []string{"My alerts", "/etc/rules/node.yml", "../x", "Größe 監視", "100%", longest} {
		h.do(putFiles("a", ruleFile(name, 1, 0)))
	}
}

func TestRuleFilesAreBounded(t *testing.T) {
	h := rulesCluster(t)
	full := func(text string, put *clusterpb.PutRules) {
		t.Helper()
		require.Contains(t, h.refused(clusterpb.Refusal_LIMIT, "files", put).GetMessage(), text)
	}
	empty := &clusterpb.RuleFile{Namespace: "empty"}
	h.refused(clusterpb.Refusal_INVALID, "files", putFiles("a", ruleFile("00", 1, MaxRuleFileBytes+1)))
	h.refused(clusterpb.Refusal_INVALID, "files", putFiles("a", &clusterpb.RuleFile{Namespace: "00", Text: strings.Repeat("#", MaxRuleFileBytes+1)}))
	h.do(putFiles("a", ruleFile("00", 2000, MaxRuleFileBytes)))
	full("limits.rules is 2000", putFiles("a", ruleFile("more", 1, 0)))

	h.do(putMiB("a", 4))
	full("room for 4194304", putFiles("a", empty))
	h.do(limitRules("a", 3072))
	h.do(putMiB("a", 6))
	full("room for 6291456", putFiles("a", empty))
	for _, limit := range []int64{0, maxLimit} {
		h.do(limitRules("a", limit))
		h.do(putMiB("a", 12))
		full("room for 12582912", putFiles("a", empty))
	}
	h.do(putMiB("ab", 4))
	backup := h.state
	h.do(&clusterpb.PutTenant{Id: "c"})
	h.do(&clusterpb.DeleteTenant{Id: "ab"})
	full("cluster's rule files", putFiles("c", empty))

	h.do(limitRules("a", 1))
	h.do(putFiles("a", ruleFile("00", 1, 100)))
	h.do(&clusterpb.PutRules{Tenant: "a", Delete: []string{"01"}})
	full("limits.rules is 1", putFiles("a", ruleFile("00", 2, 100)))
	h.do(putFiles("c", empty))
	h.refused(clusterpb.Refusal_LIMIT, "files", Compare(h.state, backup, RestoreOptions{NowMs: h.now}).Command(ArchiveHeader{}))
}

func TestRuleFilesFollowTheirTenant(t *testing.T) {
	for _, final := range []proto.Message{&clusterpb.EndDeletionDelays{}, &clusterpb.DeleteTenant{Id: "a", Now: true}, &clusterpb.PutTenant{Id: "a"}} {
		h := rulesCluster(t)
		h.do(putFiles("a", ruleFile("x", 1, 0)))
		h.do(&clusterpb.DeleteTenant{Id: "a"})
		require.False(t, h.state.HasRules())
		require.Empty(t, h.state.RuleTenants())
		require.Empty(t, h.state.RuleFiles("a"))
		require.Nil(t, h.state.RuleFile("a", "x"))

		var err error
		h.state, err = ReadState(bytes.NewReader(encoded(t, h.state)))
		require.NoError(t, err)
		h.do(&clusterpb.UndeleteTenant{Id: "a"})
		require.True(t, h.state.HasRules())

		h.do(&clusterpb.DeleteTenant{Id: "a"})
		h.now += 2 * Day
		h.do(final)
		require.Zero(t, h.state.ruleFiles.Len(), "%T", final)
	}
}

func TestRestoreBringsRulesBack(t *testing.T) {
	h := rulesCluster(t)
	h.do(putFiles("a", ruleFile("changed", 1, 0), ruleFile("gone", 2, 0), ruleFile("same", 1, 0)))
	h.do(putFiles("ab", ruleFile("x", 5, 0)))
	h.do(limitRules("ab", 1))
	backup := h.state
	h.do(&clusterpb.PutRules{Tenant: "a", Files: []*clusterpb.RuleFile{ruleFile("changed", 3, 0), ruleFile("new", 1, 0)}, Delete: []string{"gone"}})
	h.do(&clusterpb.DeleteTenant{Id: "ab"})

	d := Compare(h.state, backup, RestoreOptions{NowMs: h.now})
	require.Contains(t, differenceText(d), "~ rules a/changed: 3 -> 1 rule\n+ rules a/gone: 2 rules\n+ tenant ab: active, 0 tokens\n+ rules ab/x: 5 rules\n")
	require.Contains(t, differenceText(d), "stay: a/new")
	h.do(d.Command(ArchiveHeader{}))
	require.Equal(t, []string{"changed", "gone", "new", "same"}, h.namespaces("a"))
	require.Equal(t, []string{"x"}, h.namespaces("ab"))
	require.True(t, Compare(h.state, backup, RestoreOptions{NowMs: h.now}).Empty())
	h.do(Compare(h.state, backup, RestoreOptions{Prune: true, NowMs: h.now}).Command(ArchiveHeader{}))
	require.Nil(t, h.state.RuleFile("a", "new"))
}

func TestRulesSurviveRecoveryAndEvaluatorsFollowTheMembers(t *testing.T) {
	h := rulesCluster(t)
	h.do(putFiles("a", ruleFile("x", 1, 0)))
	h.refused(clusterpb.Refusal_NOT_FOUND, "", &clusterpb.SetEvaluators{Nodes: []string{"n9"}})
	h.do(&clusterpb.SetEvaluators{Nodes: []string{"n3", "n2", "n1", "n2"}})
	require.Nil(t, h.state.Event(h.rev))
	h.do(&clusterpb.RemoveMember{Name: "n3", Force: true})
	require.Equal(t, []string{"n1", "n2"}, h.state.Cluster().GetEvaluators())
	h.do(&clusterpb.RecoverCluster{Node: "n1", Known: h.rev})
	require.Equal(t, []string{"n1"}, h.state.Cluster().GetEvaluators())
	first := joining("n7", "n7/a", false)
	h.do(&clusterpb.RefoundCluster{Member: first.GetMember(), StoreId: first.GetStoreId(), CaCertificates: []byte("pem"), Known: h.rev})
	require.Empty(t, h.state.Cluster().GetEvaluators())
	require.Equal(t, []string{"x"}, h.namespaces("a"))
}

func TestRuleOptionsAreValidatedAndResolved(t *testing.T) {
	h := rulesCluster(t)
	labelled := func(value string, names ...string) *clusterpb.RuleOptions {
		list := &clusterpb.ExternalLabels{}
		for _, name := range names {
			list.Labels = append(list.Labels, &clusterpb.ExternalLabel{Name: name, Value: value})
		}
		return &clusterpb.RuleOptions{ExternalLabels: list}
	}
	many, longest := strings.Split("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefg", ""), strings.Repeat("v", maxExternalValueBytes)
	for field, invalid := range map[string][]*clusterpb.RuleOptions{
		"alertmanager":    {{Alertmanager: new("")}, {Alertmanager: new("http://u:secret@am")}},
		"external_url":    {{ExternalUrl: new("grafana")}, {ExternalUrl: new("https://u:secret@g/")}, {ExternalUrl: new("https://g/%zz")}, {ExternalUrl: new("https://g/" + strings.Repeat("x", maxLinkBytes))}},
		"generator_url":   {{GeneratorUrl: new("https://g/")}, {GeneratorUrl: new("javascript:{expr}")}},
		"max_sample_wait": {{MaxSampleWaitMs: new(int64(-1))}, {MaxSampleWaitMs: new(hour + 1)}},
		"query_offset":    {{QueryOffsetMs: new(int64(-1))}, {QueryOffsetMs: new(hour + 1)}},
		"external_labels": {labelled("", "a"), labelled("v", "__name__"), labelled("v", "a", "a"), labelled("v", many...), labelled(longest+"v", "a")},
	} {
		for _, o := range invalid {
			require.NotContains(t, h.refused(clusterpb.Refusal_INVALID, "rules."+field, withRuleOptions(o)).GetMessage(), "secret")
			require.NotNil(t, CheckSpecLimits("", withRuleOptions(o).GetSpec()))
		}
	}
	h.do(withRuleOptions(labelled(longest, many[1:]...)))
	require.Equal(t, RuleOptions{Alertmanager: "default", QueryOffset: DefaultQueryOffset}, h.state.RuleOptions(nil))

	const explore = `https://[::1]:3000/explore?left={"queries":[{"expr":%22{expr}%22}]}`
	settings, defaults := DefaultSettings(), labelled("eu", "region")
	defaults.ExternalUrl, defaults.GeneratorUrl, defaults.SelfService = new("http://g"), new(explore), new(true)
	settings.TenantDefaults.Rules = defaults
	h.do(&clusterpb.PutSettings{Settings: settings})
	require.Equal(t, RuleOptions{"default", map[string]string{"region": "eu"}, "http://g", explore, true, 0, DefaultQueryOffset}, h.state.RuleOptions(h.state.Tenant("ab")))
	own := labelled("")
	own.Alertmanager, own.ExternalUrl, own.SelfService = new("own"), new(""), new(false)
	h.do(withRuleOptions(nil))
	h.do(withRuleOptions(own))
	require.Equal(t, RuleOptions{Alertmanager: "own", GeneratorURL: explore, QueryOffset: DefaultQueryOffset}, h.state.RuleOptions(h.state.Tenant("a")))
	require.Len(t, h.state.Event(h.rev).GetChanges(), 4, "a restore compares the fields of events")
}

func TestOnlyRulesTokensChangeRules(t *testing.T) {
	for name, want := range map[string][3]bool{"read": {true, false, false}, "write": {false, true, false}, "read-write": {true, true, false}, "rules": {true, false, true}} {
		access, _ := ParseAccess(name)
		token := &clusterpb.TenantToken{Access: access}
		require.Equal(t, want, [3]bool{TokenAllows(token, false), TokenAllows(token, true), TokenChangesRules(token)}, name)
	}
}

func TestMaxSampleWaitStaysOffAfterAnUpgrade(t *testing.T) {
	h := rulesCluster(t)
	settings := DefaultSettings()
	SetInitialSampleWait(settings)
	defaults := &clusterpb.PutSettings{Settings: settings}
	off := withRuleOptions(&clusterpb.RuleOptions{MaxSampleWaitMs: new(int64(0))})
	wait := func() time.Duration { return h.state.RuleOptions(h.state.Tenant("a")).MaxSampleWait }
	h.do(&clusterpb.RaiseVersion{Version: 8})
	require.Zero(t, wait())
	h.do(defaults)
	require.Equal(t, 15*time.Minute, wait())
	h.do(off)
	require.Zero(t, wait())
	h.do(withRuleOptions(&clusterpb.RuleOptions{MaxSampleWaitMs: new(hour)}))
	require.Equal(t, time.Hour, wait())
}
