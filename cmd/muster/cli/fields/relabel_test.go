package fields

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestRelabelRulesInTenantFile checks that the same rules compare equal whether they were written
// by hand or returned by the cluster.
func TestRelabelRulesInTenantFile(t *testing.T) {
	parse := func(text string) Tenant {
		t.Helper()
		all, err := ParseTenants(strings.NewReader(text))
		require.NoError(t, err)
		require.Len(t, all, 1)
		return all[0]
	}
	file := parse("id: a\nrelabel:\n- {source_labels: [x], regex: 5, action: drop}\n- action: labeldrop\n  regex: pod\n")
	raw, err := json.Marshal(file.Body())
	require.NoError(t, err)
	require.JSONEq(t, `{"state":"active","relabel":[{"source_labels":["x"],"regex":"5","action":"drop"},{"regex":"pod","action":"labeldrop"}]}`, string(raw))
	there := parse(`{"id":"a","state":"active","relabel":[{"action":"drop","regex":"5","source_labels":["x"]},{"action":"labeldrop","regex":"pod"}],"version":7}`)
	require.Empty(t, file.Differences(there.Fields))
	require.Equal(t, []string{"relabel 2 rules -> 0 rules"}, parse("{id: a, relabel: []}").Differences(there.Fields))
	require.Equal(t, []string{"relabel 2 rules -> default"}, parse("id: a").Differences(there.Fields))
	for bad, want := range map[string]string{
		"id: a\nrelabel: drop\n":             "line 2: relabel: want a list of rules",
		"id: a\nlimits: {exemplars: 1,5}\n":  `line 2: unknown field "limits.5"`, // YAML parses this as two fields, the second without a value
		"id: a\nretentoin:\n":                `line 2: unknown field "retentoin"`,
		"id: a\nrelabel: [{modulus: 1,5}]\n": `line 2: unknown field "relabel.5"`,
		"id: a\nrelabel:\n- colour: red\n":   `line 3: unknown field "relabel.colour"`,
		"id: a\nrelabel:\n- modulus: many\n": "line 3: relabel.modulus has a value of the wrong type",
		"id: a\nrelabel:\n- modulus: 1.5\n":  "line 3: relabel.modulus has a value of the wrong type",
	} {
		_, err := ParseTenants(strings.NewReader(bad))
		require.ErrorContains(t, err, want)
	}
}
