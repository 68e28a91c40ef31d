package usertext

import (
	"encoding/json"
	"errors"
	"io/fs"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	yamlv2 "go.yaml.in/yaml/v2"
)

func TestErrorsNameTheCauseAndNoGoType(t *testing.T) {
	type inner struct{ Name string }
	var config struct {
		Inner   inner
		List    []inner
		Size    uint64
		On      bool `yaml:"enabled"`
		Timeout time.Duration
		Headers map[string]string
		Any     any
	}
	for text, want := range map[string]string{
		"```yaml\nsize: 1\n```":            "line 1 is a Markdown code fence (```): remove the fences and any text outside them",
		"Use this:\n\n  ~~~\nsize: 1\n":    "line 3 is a Markdown code fence (~~~): remove the fences and any text outside them",
		"inner:\n\u00a0\u00a0name: secret": "line 2 has a non-breaking space (U+00A0): replace it with an ordinary space",
		"size:\u202f1":                     "line 1 has a non-breaking space (U+202F): replace it with an ordinary space",
		"\u200bsize: 1":                    "line 1 has a typographic or invisible space (U+200B): remove it, or replace it with an ordinary space",

		"inner: {name: \"a\u00a0b\"} # c\u00a0d\nsise: 1": `line 2: unknown field "sise"`,

		"size: 1\nsize: 2":     `line 2: duplicate field "size"`,
		"size: -1\nenabled: 2": `line 1: got "-1", want a non-negative whole number; line 2: got "2", want true or false`,
		"inner: [a]":           "line 1: got a list, want an object",
		"inner: {name: {a: }}": "line 1: got an object, want a single value",
		"inner:\n\tname: a":    "line 2 is indented with a tab: YAML needs spaces",
		"list: a":              `line 1: got "a", want a list`,
		"timeout: soon":        `line 1: got "soon", want a duration such as 30s`,
		"headers: [a]":         "line 1: got a list, want an object",
		"any: {{ secret }}":    "a key is an object or a list: quote text that starts with { or [, and fill in any {{ template }}",
	} {
		config.Headers, config.Any = nil, nil
		require.EqualError(t, Explain([]byte(text), yamlv2.UnmarshalStrict([]byte(text), &config)), want, text)
	}
	require.EqualError(t, Explain(nil, json.Unmarshal([]byte(`{"Inner":[]}`), &config)), "unexpected JSON array")
}

func TestExplainKeepsSuccessAndCauses(t *testing.T) {
	require.NoError(t, Explain([]byte("name: a\u00a0b"), nil))
	require.True(t, errors.Is(Explain([]byte("```"), fs.ErrNotExist), fs.ErrNotExist))
}
