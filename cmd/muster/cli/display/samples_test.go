package display

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestNamesThatCouldBeMisreadAreQuoted(t *testing.T) {
	for want, metric := range map[string]map[string]string{
		`http.server{a.b="c\n"}`: {"__name__": "http.server", "a.b": "c\n"},
		`m{"a\nb"="c"}`:          {"__name__": "m", "a\nb": "c"},
		`{"m\nup", a="b"}`:       {"__name__": "m\nup", "a": "b"},
		`{"a=\"b\", c"="d"}`:     {`a="b", c`: "d"},
		`{"m{} 1"}`:              {"__name__": "m{} 1"},
	} {
		require.Equal(t, want, Series(metric))
	}
}
