package tenancy

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOriginsThatCannotWorkAsIntendedAreRefused(t *testing.T) {
	for expression, want := range map[string]string{
		"https://a.example.com,https://b.example.com":  "separate origins with |",
		"https://a.example.com https://b.example.com":  "separate origins with |",
		"https://*.example.com":                        `https://.*\.example\.com`,
		"grafana.example.com":                          "starts with http:// or https://",
		"localhost:3000":                               "starts with http:// or https://",
		"https://example.com/grafana":                  "no path",
		"https://a.example.com/|https://b.example.com": "no path",

		`.*`:               "",
		`.*\.example\.com`: "",
		`null`:             "",
		`https?://[^/]+\.example\.com(:[0-9]{2,5})?`:    "",
		`https://a\.example\.com|http://localhost:3000`: "",
		`https:\/\/example\.com`:                        "",
	} {
		_, err := ParseOrigins(expression)
		if want == "" {
			require.NoError(t, err, expression)
		} else {
			require.ErrorContains(t, err, want, expression)
		}
	}
}
