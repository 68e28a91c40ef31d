package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/urfave/cli/v2"
)

func TestFlagsMayStandAnywhere(t *testing.T) {
	for _, c := range [][2]string{
		{"", ""},
		{"cluster status", "cluster status"},
		{"cluster status -o json --data-dir d", "-o json --data-dir d cluster status"},
		{"--data-dir=d cluster -o=json status", "--data-dir=d -o=json cluster status"},
		{"-o json cluster --server https://h:1 status", "-o json --server https://h:1 cluster status"},
		{"ring create hard --nodes n1,n2", "ring create --nodes n1,n2 -- hard"},
		{"ring create --nodes n1,n2 hard", "ring create --nodes n1,n2 -- hard"},
		{"ring create --dry-run hard --nodes n1 -o json", "-o json ring create --dry-run --nodes n1 -- hard"},
		{"tenant token create team-a", "tenant token create -- team-a"},
		{"tenant show create", "tenant show -- create"},
		{"tenant show token", "tenant show -- token"},
		{"tenant show help", "tenant show -- help"},
		{"query -t a up --time 5", "query -t a --time 5 -- up"},
		{"query --all-tenants -- -up", "query --all-tenants -- -up"},
		{"settings set a=1 --if-version 3 -- --output", "settings set --if-version 3 -- a=1 --output"},
		{"tenant set a --active-series -1", "tenant set --active-series -1 -- a"},
		{"cluster remove n3 --force=false", "cluster remove --force=false -- n3"},
		{"settings set a=1 --if-version 3 b=2", "settings set --if-version 3 -- a=1 b=2"},
		{"cluster join h:1 --token-file f --join-token-file g", "--token-file f cluster join --join-token-file g -- h:1"},
		{"help", "--help"},
		{"--help", "--help"},
		{"help ring create", "ring create --help"},
		{"ring help create", "ring create --help"},
		{"ring create hard -h", "ring create --help"},
		{"ring --help", "ring --help"},
		{"cluster remove --force -o json --help n1", "cluster remove --help"},
	} {
		typed, want := c[0], c[1]
		got, err := sortArgs(Commands(), append([]string{"muster"}, strings.Fields(typed)...))
		require.NoError(t, err, typed)
		require.Equal(t, want, strings.Join(got[1:], " "), typed)
	}
}

func TestInvalidCommandLines(t *testing.T) {
	for _, c := range [][2]string{
		{"bogus", `no command "bogus"`},
		{"completion", "needs an argument: bash|zsh|fish"},
		{"completion ksh", "bash, zsh or fish"},
		{"ring plan r --weight n1", "NODE=WEIGHT"},
		{"tenant apply", "needs -f FILE"},
		{"tenant apply -f a b", "unexpected argument"},
		{"cluster bogus", `muster cluster has no command "bogus"`},
		{"tenant token bogus a", `muster tenant token has no command "bogus"`},
		{"cluster status now", `muster cluster status: unexpected argument "now"`},
		{"server n1", `muster server: unexpected argument "n1"`},
		{"cluster status --nodes n1", "unknown flag --nodes"},
		{"--nodes n1 ring create a", "unknown flag --nodes"},
		{"query -t a -up", "put arguments that start with - after --"},
		{"cluster status -o", "-o needs a value"},
		{"cluster status -o yaml", "want text or json"},
		{"ring create", "muster ring create needs an argument: NAME"},
		{"ring create a b", `muster ring create NAME: unexpected argument "b"`},
		{"ring show a b", `muster ring show [RING]: unexpected argument "b"`},
		{"tenant token revoke a", "needs an argument: ID TOKEN-ID"},
		{"ring create a --replication-factor many", "many"},
		{"cluster set n1 --weight -1", "-1"},
		{"cluster join h:1", "--token"},
		{"cluster set n1", "--weight or --zone"},
		{"query up", "-t TENANT or --all-tenants"},
		{"query up -t a --all-tenants", "-t and --all-tenants cannot be combined"},
		{"query up -t a --end 5", "need --start"},
		{"query up -t a --time 5 --start 5", "cannot be combined"},
		{"settings set", "FIELD=VALUE"},
		{"cluster status --server h:1", "want https://"},
		{"cluster status --server https://h:1", "--token-file"},
		{"server --init --cluster-secret-file f", "cannot be combined"},
		{"server --join h:1", "--join-token-file"},
		{"server --tsdb.block-duration 1s", "at least 10s"},
		{"server --log.level loud", "--log.level"},
		{"server --log.format xml", "--log.format"},
		{"server --max-request-bytes much", "--max-request-bytes"},
		{"server --grpc.tls perhaps", "--grpc.tls"},
		{"server --grpc.tls off --grpc.tls-cert c", "--grpc.tls=off cannot be combined with --grpc.tls-cert"},
		{"server --objstore.config a --objstore.config-file b", "cannot be combined"},
	} {
		typed, says := c[0], c[1]
		var out, msg bytes.Buffer
		code := run(context.Background(), append([]string{"muster"}, strings.Fields(typed)...), stdio{&out, &msg})
		require.Equal(t, exitUsage, code, "%s: %s%s", typed, &out, &msg)
		require.Contains(t, msg.String(), says, typed)
		require.Empty(t, out.String(), "%s: errors go to stderr", typed)
	}
}

// TestEveryCommandHasHelp checks that each command's help lists its own flags and the global flags.
func TestEveryCommandHasHelp(t *testing.T) {
	var ask func(words []string, commands []*cli.Command)
	ask = func(words []string, commands []*cli.Command) {
		for _, c := range commands {
			at := append(append([]string{}, words...), c.Name)
			var out, msg bytes.Buffer
			require.Zero(t, run(context.Background(), append(at, "--help"), stdio{&out, &msg}), "%v: %s", at, &msg)
			require.Contains(t, out.String(), c.Usage)
			require.Contains(t, out.String(), "GLOBAL OPTIONS")
			require.NotContains(t, out.String(), "Shows a list of commands")
			for _, f := range c.Flags {
				require.Contains(t, out.String(), "--"+f.Names()[0], at)
			}
			ask(at, c.Subcommands)
		}
	}
	ask([]string{"muster"}, Commands().Commands)
}

func TestErrorsAreJSONWhereThatIsAskedFor(t *testing.T) {
	for _, typed := range []string{
		"bogus -o json", "-o json bogus", "cluster status --output=json bogus", "-o=json ring create", "cluster status -o json --data-dir /nowhere",
	} {
		var out, msg bytes.Buffer
		require.NotZero(t, run(context.Background(), append([]string{"muster"}, strings.Fields(typed)...), stdio{&out, &msg}), typed)
		var e map[string]string
		require.NoError(t, json.Unmarshal(msg.Bytes(), &e), "%s: %s", typed, &msg)
		require.NotEmpty(t, e["error"], typed)
		require.NotEmpty(t, e["next"], typed)
	}
}
