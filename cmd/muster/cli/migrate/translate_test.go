package migrate

import (
	"fmt"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func threeNodes() []admin.Member {
	return []admin.Member{
		{Name: "n1", Address: "10.0.0.1:19391", StoreAddress: "10.0.0.1:10901", Zone: "a", State: "active"},
		{Name: "n2", Address: "10.0.0.2:19391", StoreAddress: "10.0.0.2:10901", Zone: "b", State: "active"},
		{Name: "n3", Address: "10.0.0.3:19391", StoreAddress: "10.0.0.3:10901", Zone: "c", State: "active"},
	}
}

// TestTranslate checks that each field of a hashrings.json is either translated or mentioned in a
// note to the operator.
func TestTranslate(t *testing.T) {
	rings, err := Parse([]byte(`[
		{"hashring": "hard", "tenants": ["a", "b"], "endpoints": ["10.0.0.1:10901", {"address": "n2:10901", "capnproto_address": "n2:19391", "az": "z"}]},
		{"hashring": "teams", "tenants": ["team-*", "*"], "tenant_matcher_type": "glob", "algorithm": "ketama", "endpoints": ["old-3:10901", "n1:10901"],
		 "shuffle_sharding_config": {"shard_size": 2, "cache_size": 10, "zone_awareness_disabled": true, "overrides": [{"shard_size": 1, "tenants": ["x"], "tenant_matcher_type": "exact"}]}},
		{"tenants": ["a", "team-red", "c"], "endpoints": ["n1", "n2"], "external_labels": {"x": "y"}},
		{"hashring": "own", "tenants": ["team-blue*"], "tenant_matcher_type": "glob", "endpoints": ["n1", "n2"]},
		{"hashring": "soft", "endpoints": ["n1", "n2", "n3"]},
		{"hashring": "late", "tenants": ["a"], "endpoints": ["n1", "n2"]},
		{"hashring": "softer", "endpoints": ["n1", "n2"]}
	]`))
	require.NoError(t, err)
	tr := &Translator{Nodes: threeNodes(), NodeOf: map[string]string{"old-3:10901": "n3"}, Factor: 2}
	got, err := tr.Translate(rings)
	require.NoError(t, err)
	var text strings.Builder
	for _, r := range got.Rings {
		fmt.Fprintf(&text, "%s: RF %d, tenants %v, nodes %v\n", r.Name, r.ReplicationFactor, r.Tenants, r.Nodes)
	}
	text.WriteString(strings.Join(got.Notes, "\n"))
	want, err := os.ReadFile(filepath.Join("testdata", "hashrings.golden"))
	require.NoError(t, err)
	require.Equal(t, string(want), text.String())
}

func TestInvalidFiles(t *testing.T) {
	tr := &Translator{Nodes: threeNodes(), NodeOf: map[string]string{"gone:1": "n9"}, Factor: 2}
	for file, says := range map[string]string{
		`{}`:                                "line 1: got an object, want a list",
		`[]`:                                "no hashring",
		`[{"hashring":"a"}] more`:           "line 1: invalid character 'm' after top-level value",
		"[\n{\"name\":\"a\"}]":              `line 2: unknown field "name"`,
		`[{"endpoints":[{"at":1}]}]`:        `line 1: unknown field "at"`,
		"[{\"endpoints\":\n[\n3]}]":         "endpoint 3 is not the address of a member",
		`[{"hashring":"a",]`:                "line 1: ",
		`[{"hashring":"a","hashring":"b"}]`: "line 1: mapping key \"hashring\" already defined",
		`[{"hashring":"a"`:                  "line 1: unexpected end",
		`[{"tenants":{"a":1}}]`:             "line 1: got an object, want a list",
		`[{"shuffle_sharding_config":{"overrides":[{"shards":1}]}}]`:                                                          `line 1: unknown field "shards"`,
		`[{"hashring":"default","tenants":["a"],"endpoints":["n1","n2"]}]`:                                                    "rename the hashring",
		`[{"hashring":"a","tenants":["x"],"endpoints":["n1","n2"]},{"hashring":"a","tenants":["y"],"endpoints":["n1","n2"]}]`: "hashrings number 1 and 2 are both called a",

		`[{"hashring":"a","tenants":["*-prod"],"tenant_matcher_type":"glob","endpoints":["n1","n2"]},{"hashring":"b","tenants":["team-*"],"tenant_matcher_type":"glob","endpoints":["n1","n2"]}]`: "Thanos uses pattern *-prod of a, which is first, and muster team-* of b",

		`[{"hashring":"a","endpoints":["n1"]}]`:                                                     "1 endpoints for replication factor 2",
		`[{"hashring":"a","endpoints":["n1","10.0.0.1:1"]}]`:                                        "maps to node n1, which already replaces another endpoint",
		`[{"hashring":"a","endpoints":["n1","else:10901"]}]`:                                        "--node else:10901=NODE",
		`[{"hashring":"a","endpoints":["n1","gone:1"]}]`:                                            "n9 is not a member",
		`[{"hashring":"a","tenants":["a/b"],"endpoints":["n1","n2"]}]`:                              `tenant "a/b"`,
		`[{"hashring":"a","tenants":["a*"],"endpoints":["n1","n2"]}]`:                               "tenant_matcher_type",
		`[{"hashring":"a","tenants":["["],"tenant_matcher_type":"glob","endpoints":["n1","n2"]}]`:   "syntax error in pattern",
		`[{"hashring":"a","tenants":["a"],"tenant_matcher_type":"regexp","endpoints":["n1","n2"]}]`: "want exact or glob",
	} {
		rings, err := Parse([]byte(file))
		if err == nil {
			_, err = tr.Translate(rings)
		}
		require.ErrorContains(t, err, says, file)
	}
}

// thanosRing returns the index of the hashring to which Thanos routes a tenant, or -1. That is the
// first hashring that has no tenants, lists the tenant, or has a matching pattern.
func thanosRing(file []Hashring, tenant string) int {
	for i, h := range file {
		if len(h.Tenants) == 0 {
			return i
		}
		for _, pattern := range h.Tenants {
			glob, _ := filepath.Match(pattern, tenant)
			if h.Matcher == "glob" && glob || h.Matcher != "glob" && pattern == tenant {
				return i
			}
		}
	}
	return -1
}

// musterRing returns the name of the ring to which muster routes a tenant. The rest parameter names
// the ring for tenants that match no pattern.
func musterRing(rings []Ring, tenant, rest string) string {
	out, best := rest, tenantPattern{}
	for _, r := range rings {
		for _, p := range r.Tenants {
			pattern := tenantPattern{text: p}
			if ok, _ := path.Match(p, tenant); ok && (best.text == "" || musterPrefers(pattern, best)) {
				out, best = r.Name, pattern
			}
		}
	}
	return out
}

// TestRoutingIsThatOfThanos translates random files. Either every tenant is routed to the same ring
// as in Thanos, or the file is rejected with an example of a tenant that is not.
func TestRoutingIsThatOfThanos(t *testing.T) {
	t.Parallel()
	var words []string
	var spellAll func(w string)
	spellAll = func(w string) {
		words = append(words, w)
		if len(w) < 5 {
			for _, c := range "ab-" {
				spellAll(w + string(c))
			}
		}
	}
	spellAll("a")
	spellAll("b")
	patterns := []string{"a", "b", "ab", "ba-", "a*", "*b", "*", "a?", "?b*", "[a]b*", "[^a]*", "*-*", "a*b", "b*-", "ab*", "*-b"}
	accepted := 0
	rapid.Check(t, func(rt *rapid.T) {
		var file []Hashring
		for i := range rapid.IntRange(1, 4).Draw(rt, "rings") {
			h := Hashring{Name: fmt.Sprintf("r%d", i), Endpoints: []hashEndpoint{{Address: "n1"}, {Address: "n2"}}}
			if rapid.IntRange(0, 4).Draw(rt, "soft") > 0 {
				h.Tenants = rapid.SliceOfN(rapid.SampledFrom(patterns), 1, 3).Draw(rt, "tenants")
				h.Matcher = "glob"
				if rapid.Bool().Draw(rt, "names") {
					h.Matcher, h.Tenants = "exact", []string{rapid.SampledFrom(patterns[:4]).Draw(rt, "name")}
				}
			}
			file = append(file, h)
		}
		tr := &Translator{Nodes: threeNodes(), Factor: 2}
		got, err := tr.Translate(file)
		if err != nil {
			_, id, ok := strings.Cut(err.Error(), "a tenant such as ")
			if !ok {
				rt.Fatal(err)
			}
			id, _, _ = strings.Cut(id, " ")
			if theirs := fmt.Sprintf("r%d", thanosRing(file, id)); theirs == musterRing(got.Rings, id, "default") {
				rt.Fatalf("%s goes to %s in both, but the file is refused: %v", id, theirs, err)
			}
			return
		}
		accepted++
		for _, w := range words {
			theirs := "default"
			if i := thanosRing(file, w); i >= 0 && len(file[i].Tenants) > 0 {
				theirs = file[i].Name
			}
			if ours := musterRing(got.Rings, w, "default"); ours != theirs {
				rt.Fatalf("%s goes to %s, Thanos gives it to %s\n%+v\n%+v", w, ours, theirs, file, got)
			}
		}
	})
	if accepted == 0 {
		t.Error("no file was accepted")
	}
}

// TestThousandsOfPatternsAreTranslated uses patterns whose prefixes and suffixes show that they
// cannot overlap, so the expensive character-by-character search must be skipped.
func TestThousandsOfPatternsAreTranslated(t *testing.T) {
	testkit.Long(t)
	t.Parallel()
	var file []Hashring
	for i, form := range []string{"customer-%d.production", "*-%d.staging", "*-%d.test"} {
		h := Hashring{Name: fmt.Sprintf("r%d", i), Matcher: "glob", Endpoints: []hashEndpoint{{Address: "n1"}, {Address: "n2"}}}
		for n := range 2000 {
			h.Tenants = append(h.Tenants, fmt.Sprintf(form, n))
		}
		file = append(file, h)
	}
	got, err := (&Translator{Nodes: threeNodes(), Factor: 2}).Translate(file)
	require.NoError(t, err)
	for i, r := range got.Rings {
		require.Equal(t, file[i].Tenants, r.Tenants)
	}
	require.Len(t, got.Notes, 1, "only the note that no hashring matches the remaining tenants")
}
