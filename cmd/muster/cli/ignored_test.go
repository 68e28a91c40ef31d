package cli

import (
	"bytes"
	"encoding/json"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/urfave/cli/v2"
)

// parsed runs a command line with inspect in place of the command's action, and returns the
// warnings.
func parsed(t *testing.T, words []string, inspect func(*cli.Context)) string {
	t.Helper()
	var msg bytes.Buffer
	app := newApp(stdio{&bytes.Buffer{}, &msg})
	var replace func([]*cli.Command)
	replace = func(commands []*cli.Command) {
		for _, command := range commands {
			command.Action = func(c *cli.Context) error {
				if c.Command.Name == "server" { // the server logs its warnings
					warn(c, ignoredFlags(c)...)
				}
				inspect(c)
				return nil
			}
			replace(command.Subcommands)
		}
	}
	replace(app.Commands)
	args, err := sortArgs(app, append([]string{"muster"}, words...))
	require.NoError(t, err, words)
	require.NoError(t, releaseWarnings(app, app.RunContext(t.Context(), args)), words)
	return msg.String()
}

func TestEveryRepeatedFlagIsCollectedOrGetsAWarning(t *testing.T) {
	describesList := regexp.MustCompile(`\w,\w|comma-separated`)
	checked := 0
	check := func(words []string, f cli.Flag) {
		names := f.Names()
		name, first, last := names[0], "1111", "2222"
		switch f.(type) {
		case *cli.BoolFlag:
			first, last = "true", "false"
		case *cli.DurationFlag:
			first, last = "11s", "22s"
		}
		if name == "output" {
			first, last = "json", "text"
		}
		_, collects := f.(*cli.StringSliceFlag)
		require.True(t, collects || !describesList.MatchString(f.(cli.DocGenerationFlag).GetUsage()), "%v --%s names several things", words, name)
		var got string
		warnings := parsed(t, slices.Concat(words, []string{"--" + name + "=" + first, "--" + names[len(names)-1] + "=" + last}), func(c *cli.Context) { got = flagText(c, name) })
		if collects {
			require.Equal(t, first+","+last, got, "%v --%s", words, name)
			require.NotContains(t, warnings, "more than once", "%v --%s", words, name)
		} else {
			require.Equal(t, last, got, "%v --%s", words, name)
			require.Equal(t, 1, strings.Count(warnings, "warning: --"+name+" takes one value"), "%v --%s: %s", words, name, warnings)
		}
		require.NotContains(t, warnings, first, "a value may be a secret")
		checked++
	}
	var walk func(path []string, commands []*cli.Command)
	walk = func(path []string, commands []*cli.Command) {
		for _, c := range commands {
			at := append(slices.Clone(path), c.Name)
			walk(at, c.Subcommands)
			if c.Action == nil || c.Hidden {
				continue
			}
			for _, f := range slices.Concat(c.Flags, globalFlags()) {
				check(slices.Concat(at, strings.Fields(c.ArgsUsage)), f)
			}
		}
	}
	walk(nil, Commands().Commands)
	require.Greater(t, checked, 500)
}

func TestFlagsWithoutEffectGetAWarning(t *testing.T) {
	for line, flag := range map[string]string{
		"cluster status --token-file f":                            "token-file",
		"cluster status --server https://h:1 --data-dir d":         "data-dir",
		"ring simulate --server https://h:1":                       "server",
		"server -o json":                                           "output",
		"server --store-gateway.all-clusters":                      "store-gateway.all-clusters",
		"server --join-token-file f":                               "join-token-file",
		"server --max-request-bytes 1GiB":                          "max-request-bytes",
		"server --max-request-bytes 1GiB --max-decoded-bytes 2GiB": "",
		"server --max-decoded-bytes 1MiB":                          "",
		"cluster init --from-snapshot f --slots 8":                 "slots",
		"cluster join h --token a --join-token-file f":             "token",
		"cluster recover --plan --confirm c":                       "confirm",
		"cluster remove n1 --cancel --reason r":                    "reason",
		"ring rebalance --no-wait --timeout 1s":                    "timeout",
		"top --interval 1s":                                        "interval",
		"cluster status --server https://h:1 --token-file f":       "",
		"server --join h --join-token-file f --data-dir d":         "",
		"ring rebalance --timeout 1s -o json":                      "",
	} {
		warnings := parsed(t, strings.Fields(line), func(*cli.Context) {})
		if flag == "" {
			require.Empty(t, warnings, line)
		} else {
			require.Contains(t, warnings, "warning: --"+flag+" is ignored", line)
		}
	}
	t.Setenv("MUSTER_TOKEN_FILE", "f")
	require.Empty(t, parsed(t, []string{"version"}, func(*cli.Context) {}), "a shell exports the variable for all commands")
}

func TestAJSONErrorIncludesTheWarnings(t *testing.T) {
	var out, msg bytes.Buffer
	require.Equal(t, exitFailed, run(t.Context(), []string{"muster", "ring", "list", "-o", "text", "-o", "json", "--data-dir", t.TempDir()}, stdio{&out, &msg}))
	var f failure
	require.NoError(t, json.Unmarshal(msg.Bytes(), &f), msg.String())
	require.Len(t, f.Warnings, 1)
}

func TestEveryFileReaderNamesTheCause(t *testing.T) {
	goSyntax := regexp.MustCompile(`unmarshal|!!|\btype \w+\.\w|struct|interface|\[\]\w`)
	for command, valid := range map[string]string{
		"tenant apply -f":               "id: a\nlimits:\n  exemplars: 1",
		"tenant create a --relabel":     "- action: drop\n  regex: a",
		"tenant relabel a up --relabel": "- action: drop\n  regex: a",
		"ring import -f":                "[{\n  \"hashring\": \"a\"}]",
		"--objstore.config-file":        "type: FILESYSTEM\nconfig:\n  directory: " + t.TempDir(),
		"--tracing.config-file":         "type: OTLP\nconfig:\n  client_type: grpc",
		"--web.config.file":             "tls_server_config:\n  cert_file: a",
	} {
		for text, want := range map[string]string{
			"```yaml\n" + valid + "\n```\n":                 "line 1 is a Markdown code fence",
			strings.ReplaceAll(valid, "  ", "\u00a0\u00a0"): "non-breaking space",
			`["a", ["b"]]`:         "line 1",
			`{"colour": {"a": 1}}`: "line 1",
		} {
			var msg bytes.Buffer
			args := append(strings.Fields(command), yamlFile(t, text))
			if strings.HasPrefix(command, "--") {
				_, err := serverStarts(t, args...)
				require.Error(t, err, "%s %q", command, text)
				msg.WriteString(err.Error())
			} else {
				require.Equal(t, exitUsage, run(t.Context(), append([]string{"muster", "--data-dir", t.TempDir()}, args...), stdio{&msg, &msg}), "%s %q", command, text)
			}
			require.Contains(t, msg.String(), want, command)
			require.NotRegexp(t, goSyntax, msg.String(), command)
		}
	}
}

func TestTheServerJoinsThroughEveryListedNode(t *testing.T) {
	want := []string{"127.0.6.1:1", "127.0.6.2:1", "127.0.6.3:1"}
	cfg, err := serverStarts(t, "--init", "--join", want[0]+","+want[1], "--join", want[2])
	require.NoError(t, err)
	require.Equal(t, want, cfg.Join)
	t.Setenv("MUSTER_JOIN", strings.Join(want, ", "))
	cfg, err = serverStarts(t, "--init")
	require.NoError(t, err)
	require.Equal(t, want, cfg.Join)
}
