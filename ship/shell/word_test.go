package shell

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyUnsafeWordsAreQuoted(t *testing.T) {
	for text, want := range map[string]string{
		"aZ0._:@=+-/,%": "aZ0._:@=+-/,%",
		"":              "''",
		"a b":           "'a b'",
		"a\n":           "'a\n'",
		"$a":            "'$a'",
		"it's":          `'it'\''s'`,
	} {
		require.Equal(t, want, Word(text))
	}
}
