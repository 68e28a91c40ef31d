package usertext

import (
	"strings"
	"testing"
	"time"

	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v2"
)

type sample struct {
	Type   string `yaml:"type"`
	Config any    `yaml:"config"`
}

type inner struct {
	Key      string         `yaml:"key"`
	Retries  int            `yaml:"max_retries"`
	PartSize uint64         `yaml:"part_size"`
	Timeout  time.Duration  `yaml:"timeout"`
	Idle     model.Duration `yaml:"idle"`
	HTTP     struct {
		Conns int `yaml:"conns"`
	} `yaml:"http"`
	Inline `yaml:",inline"`
}

type Inline struct{ Level int }

func TestYAMLHasValuesAsPeopleTypeThem(t *testing.T) {
	text := []byte(`# Größe
type: X
config:
  key: 0100   # a text stays as it is
  max_retries: 010

  part_size: "64 MiB"
  timeout: 1d
  idle: 1.5h
  http: {conns: 1_0, conns2: 010}
  level: &l 07
`)
	got, err := YAML(text, sample{Config: inner{}})
	require.NoError(t, err)
	require.Equal(t, `# Größe
type: X
config:
  key: 0100   # a text stays as it is
  max_retries: 10

  part_size: 67108864
  timeout: 24h0m0s
  idle: 1h30m
  http: {conns: 10, conns2: 010}
  level: &l 7
`, string(got))

	got, err = YAML([]byte("base: &b {max_retries: 010}\nconfig:\n  <<: *b\n  key: ö, ä\n"), sample{Config: inner{}})
	require.NoError(t, err)
	require.Equal(t, "base: &b {max_retries: 10}\nconfig:\n  <<: *b\n  key: ö, ä\n", string(got))
}

func TestADurationInYAMLNeedsItsUnit(t *testing.T) {
	for _, line := range []string{"timeout: 10", "timeout: 010", "timeout: 5000", "idle: 90", `idle: "90"`} {
		_, err := YAML([]byte("config:\n  "+line+"\n"), sample{Config: inner{}})
		require.ErrorContains(t, err, "line 2: ", line)
		require.ErrorContains(t, err, "want a duration with its unit, such as 30s", line)
	}
	for line, want := range map[string]inner{
		"timeout: 0": {}, "timeout:": {}, "idle: 0": {},
		"timeout: 5000000000": {Timeout: 5 * time.Second}, // a large unitless duration is still read as nanoseconds, as YAML decoders do
	} {
		text, err := YAML([]byte(line), inner{})
		require.NoError(t, err, line)
		var got inner
		require.NoError(t, yaml.UnmarshalStrict(text, &got), line)
		require.Equal(t, want, got, line)
	}
}

// A fraction in an integer field must be an error, because YAML decoders would truncate it.
func TestANumberInYAMLIsWhole(t *testing.T) {
	for _, line := range []string{"max_retries: 0.5", "max_retries: 1.5", "part_size: 0.5", "max_retries: .nan"} {
		_, err := YAML([]byte("config:\n  "+line+"\n"), sample{Config: inner{}})
		require.EqualError(t, err, "line 2: "+strings.Replace(line, ":", "", 1)+": want a whole number")
	}
}

func TestWhatIsNoYAMLIsLeftToTheDecoder(t *testing.T) {
	for _, text := range []string{"", "{", "- 010", "010", "config: 010", "config:\n  max_retries: many\n  part_size: [010]\n"} {
		got, err := YAML([]byte(text), sample{Config: inner{}})
		require.NoError(t, err)
		require.Equal(t, text, string(got))
		got, err = YAML([]byte(text), nil)
		require.NoError(t, err)
		require.Equal(t, text, string(got))
	}
}

func TestAConfigurationIsOneDocument(t *testing.T) {
	for text, want := range map[string]string{
		"type: a\n---\ntype: b\n":        "line 2: a second YAML document",
		"type: a\n---\n{\n":              "line 3",
		"config: &a {<<: *a}\n":          "line 1: the anchor a contains itself",
		"config: {max_retries: 1.000}\n": "want a whole number",
	} {
		_, err := YAML([]byte(text), sample{Config: inner{}})
		require.ErrorContains(t, err, want)
	}
	for _, text := range []string{"---\ntype: a/🚀\n---\n# the end\n", `{"type":"a\/\ud83d\ude80"}`} {
		plain, err := YAML([]byte(text), sample{})
		require.NoError(t, err)
		var got sample
		require.NoError(t, yaml.UnmarshalStrict(plain, &got))
		require.Equal(t, "a/🚀", got.Type)
	}
}
