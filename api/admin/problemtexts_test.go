package admin

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
)

func TestEachRewordingMatchesARefusalAndKeepsItsArguments(t *testing.T) {
	paths, err := filepath.Glob("../../cluster/state/*.go")
	require.NoError(t, err)
	var source strings.Builder
	for _, path := range paths {
		if !strings.HasSuffix(path, "_test.go") {
			text, err := os.ReadFile(path)
			require.NoError(t, err)
			source.Write(text)
		}
	}
	for _, r := range rewordings {
		if !strings.Contains(source.String(), strconv.Quote(r.format)) {
			t.Errorf("package state has no refusal %q", r.format)
		}
		for _, text := range []string{"n", state.Quote(`$1 %s " is no member`), state.Quote(strings.Repeat("long ", 20))} {
			var pairs []string
			message := formatVerb.ReplaceAllStringFunc(r.format, func(verb string) string {
				n := strconv.Itoa(len(pairs)/2 + 1)
				argument := strings.Replace(text, "n", "n"+n, 1)
				if verb == "%d" {
					argument = n
				}
				require.Contains(t, r.shown, "$"+n)
				pairs = append(pairs, "$"+n, argument)
				return argument
			})
			refused := &state.RefusedError{Refusal: state.NotFound("%s", message)}
			require.Equal(t, strings.NewReplacer(pairs...).Replace(r.shown), problemOf(refused).Message)
		}
	}
}

func TestRewordingLeavesAUsersTextAlone(t *testing.T) {
	for _, r := range rewordings {
		quoted := strconv.Quote(formatVerb.ReplaceAllString(r.format, "1"))
		for _, message := range []string{"there is no tenant " + quoted, quoted + " is named twice"} {
			require.Equal(t, message, reword(message))
		}
	}
}
