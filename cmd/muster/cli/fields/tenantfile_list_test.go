package fields

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAFieldBesideTheListOfTenantsIsNamed(t *testing.T) {
	for text, want := range map[string]string{
		"tenants:\n- id: a\nretention: 1d\n": `line 3: unknown field "retention" beside tenants`,
		"defaults: {}\ntenants:\n- id: a\n":  `line 1: unknown field "defaults" beside tenants`,
		"tenants: []\ntenants: []\n":         "line 2: tenants is there twice",
	} {
		_, err := ParseTenants(strings.NewReader(text))
		require.ErrorContains(t, err, want)
	}
}
