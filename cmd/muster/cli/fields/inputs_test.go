package fields

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/relabel"
	"github.com/stretchr/testify/require"
	yamlv2 "go.yaml.in/yaml/v2"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// compiled parses a list of relabel rules as in a tenant file and returns the rules
// that a node would run.
func compiled(list string) ([]*relabel.Config, error) {
	all, err := ParseTenants(strings.NewReader("id: a\nrelabel:\n" + list))
	if err != nil {
		return nil, err
	}
	var rules []*clusterpb.RelabelRule
	if err := json.Unmarshal([]byte(all[0].Fields["relabel"]), &rules); err != nil {
		return nil, err
	}
	return state.CompileRelabel(rules)
}

func TestRelabelRulesMeanWhatTheyMeanInPrometheus(t *testing.T) {
	describe := func(c *relabel.Config) string {
		return fmt.Sprintf("%q %q %q %d %q %q %q", c.SourceLabels, c.Separator, c.Regex.String(), c.Modulus, c.TargetLabel, c.Replacement, c.Action)
	}
	values := []string{
		"", "~", "null", "Null", `""`, `"null"`, `"~"`, "a", "no", "true", "5", "1.10", "0x10", "1_0", "2026-01-01", "'(.*)'", "$1",
		"Drop", "labeldrop", "[]", "[a, b]", "[a, ~]", "[1, no]", "{}", "|\n    a", "!!str", "!!binary YQ==",
	}
	for _, field := range []string{"source_labels", "separator", "regex", "modulus", "target_label", "replacement", "action"} {
		for _, value := range values {
			list := "- " + field + ": " + value + "\n"
			if field != "target_label" {
				list += "  target_label: t\n"
			}
			var want []*relabel.Config
			wantErr := yamlv2.UnmarshalStrict([]byte(list), &want)
			if wantErr == nil {
				wantErr = want[0].Validate(model.UTF8Validation)
			}
			got, err := compiled(list)
			if value == "[a, ~]" || field == "modulus" && value == "1.10" { // muster is stricter than Prometheus, which accepts a null label name and truncates a fractional modulus
				require.Error(t, err, list)
			} else if wantErr == nil {
				require.NoError(t, err, list)
				require.Equal(t, describe(want[0]), describe(got[0]), list)
			} else if err == nil && field != "modulus" && !strings.Contains(value, `"null"`) && value != `"~"` {
				t.Errorf("%q is accepted, and Prometheus refuses it: %v", list, wantErr)
			}
		}
	}
	// In Prometheus, a YAML merge key (<<) overrides the fields before it, so muster rejects that
	// order.
	_, err := compiled("- &base {target_label: t, regex: a}\n- {regex: b, <<: *base}\n")
	require.ErrorContains(t, err, "line 4")
	got, err := compiled("- &base {target_label: t, regex: a}\n- {<<: *base, regex: b}\n")
	require.NoError(t, err)
	require.Equal(t, "b", got[1].Regex.String())
}

func TestTenantFilesMayBeAnyJSON(t *testing.T) {
	all, err := ParseTenants(strings.NewReader("\t[{\"id\"\n:\"a\",\"relabel\":[{\"regex\":\"\\/\\ud83d\\ude80\u0080\u0085\x7f\"}]},\n{\"id\":\"b\"}]"))
	require.NoError(t, err)
	var rules []*clusterpb.RelabelRule
	require.NoError(t, json.Unmarshal([]byte(all[0].Fields["relabel"]), &rules))
	require.Equal(t, "/🚀\u0080\u0085\x7f", rules[0].GetRegex())
	require.Equal(t, 3, all[1].line)
}

func TestAnchorsCannotExpandWithoutEnd(t *testing.T) {
	_, err := ParseTenants(strings.NewReader("- &a {id: a, <<: *a}"))
	require.ErrorContains(t, err, "line 1: the anchor a contains itself")
	text := "- &a0 {id: a0}\n"
	for i := range 60 {
		text += fmt.Sprintf("- &a%d {id: a%[1]d, <<: [*a%d, *a%[2]d]}\n", i+1, i)
	}
	_, err = ParseTenants(strings.NewReader(text))
	require.ErrorContains(t, err, "aliases expand")
}

func TestADotBetweenThousandsIsRefused(t *testing.T) {
	_, err := ParseTenants(strings.NewReader("{id: a, limits: {active_series: 100.000}}"))
	require.ErrorContains(t, err, "want a whole number")
	for path, text := range map[string]string{"max_tenants": "100.000", "tenant_defaults": `{"limits":{"active_series":100.000,"exemplars":1e3}}`} {
		v, err := SettingValue(path, text)
		require.NoError(t, err)
		sent, err := json.Marshal(v)
		require.NoError(t, err)
		require.Equal(t, strings.Replace(text, "1e3", "1000", 1), string(sent), "the server refuses the fraction")
	}
}
