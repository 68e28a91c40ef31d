package cli

import (
	"encoding/json"
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
)

func TestACommandIsFoundInItsGroup(t *testing.T) {
	for typed, says := range map[string]string{
		"status":       "did you mean `muster cluster status`?",
		"init":         "did you mean `muster cluster init`?",
		"join h:1":     "did you mean `muster cluster join`?",
		"usage team-a": "did you mean `muster tenant usage`?",
		"cluster plan": "did you mean `muster ring plan`?",
		"list":         `muster has no command "list"`,
		"tennant":      "did you mean tenant?",
	} {
		_, err := sortArgs(Commands(), append([]string{"muster"}, strings.Fields(typed)...))
		require.ErrorContains(t, err, says, typed)
	}
}

func TestQueryRefusesATenantThatDoesNotExist(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 1, 1)
		b.cli(0, "tenant", "create", "a")
		b.cli(0, "query", "-t", "a", "up")
		for _, args := range [][]string{{"up"}, {"vector(1)"}, {"up", "-o", "json"}, {"up", "--start", "now-1h"}} {
			out, msg, code := b.try(0, append([]string{"query", "-t", "b"}, args...)...)
			require.Equal(t, exitFailed, code, "%s%s", out, msg)
			require.Empty(t, out)
			require.Contains(t, strings.ReplaceAll(msg, `\`, ""), `there is no tenant "b"`)
		}
	})
}

// TestAMemberIsNamedByItsHost joins through a host name without a port, using a token that a
// terminal has wrapped across lines.
func TestAMemberIsNamedByItsHost(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := emptyBed(t, 2, func(c *server.Config) { c.Peer = c.Advertise + ":19391" })
		b.start(0)
		b.start(1)
		var made struct {
			JoinTokens []string `json:"join_tokens"`
		}
		require.NoError(t, json.Unmarshal([]byte(b.cli(0, "cluster", "init", "--replication-factor", "1", "-o", "json")), &made))
		token := made.JoinTokens[0]
		_, msg, code := b.try(1, "cluster", "join", "--token", `"`+token[:40]+"\n  "+token[40:]+`"`, b.nodes[0].cfg.Advertise)
		require.Zero(t, code, msg)
		require.Contains(t, msg, "joining through "+b.nodes[0].cfg.Advertise+":19391")
	})
}

func TestATakenPortNamesItsFlag(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer l.Close()
	taken := l.Addr().String()
	for flag, set := range map[string]func(*server.Config){
		"--remote-write.address": func(c *server.Config) { c.Write = taken },
		"--http.address":         func(c *server.Config) { c.HTTP = taken },
		"--grpc.address":         func(c *server.Config) { c.GRPC = taken },
		"--peer.address":         func(c *server.Config) { c.Peer = taken },
		"--otlp.grpc-address":    func(c *server.Config) { c.OTLP = taken },
	} {
		b := emptyBed(t, 1, set)
		n, err := server.New(b.nodes[0].cfg)
		require.NoError(t, err)
		err = lockFailure(n.Open(t.Context()))
		require.ErrorContains(t, err, flag+": ")
		require.ErrorContains(t, err, taken)
		var f *failure
		require.ErrorAs(t, err, &f)
		require.Contains(t, f.Next, "stop the program that uses the port")
		require.NoError(t, n.Close())
	}
}

func TestSeveralServersAreListed(t *testing.T) {
	b := emptyBed(t, 2)
	b.start(0)
	b.start(1)
	running := runningServers()
	for _, n := range b.nodes {
		dir, err := filepath.EvalSymlinks(n.cfg.DataDir)
		require.NoError(t, err)
		require.Contains(t, running, dir)
	}
	t.Chdir(t.TempDir())
	if isDir(systemDataDir) {
		t.Skip("this machine has " + systemDataDir)
	}
	f := (&client{where: "data/muster.sock", anyServer: true}).unreachable(net.ErrClosed)
	require.Contains(t, f.Next, "--data-dir "+b.nodes[0].cfg.DataDir)
	require.Contains(t, f.Next, "--data-dir "+b.nodes[1].cfg.DataDir)
}
