package cli

import (
	"net"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/scripts/testkit"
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
		_, err := openServer(t, set)
		err = lockFailure(err)
		require.ErrorContains(t, err, flag+": ")
		require.ErrorContains(t, err, taken)
		var f *failure
		require.ErrorAs(t, err, &f)
		require.Contains(t, f.Next, "stop the program that uses the port")
	}
}

func TestSeveralServersAreListed(t *testing.T) {
	var dirs []string
	for range 2 {
		dir, err := openServer(t, nil)
		require.NoError(t, err)
		dirs = append(dirs, dir)
		dir, err = filepath.EvalSymlinks(dir)
		require.NoError(t, err)
		require.Contains(t, runningServers(), dir)
	}
	t.Chdir(t.TempDir())
	if isDir(systemDataDir) {
		testkit.NotRun(t, "a machine without "+systemDataDir)
	}
	f := (&client{where: "data/muster.sock", anyServer: true}).unreachable(net.ErrClosed)
	require.Contains(t, f.Next, "--data-dir "+dirs[0])
	require.Contains(t, f.Next, "--data-dir "+dirs[1])
}

func TestInitSingleExcludesTheClusterSecret(t *testing.T) {
	_, _, err := readServerFlags(t, "--init-single", "--cluster-secret-file", "secret")
	require.ErrorContains(t, err, "remove --init-single")
	cfg, _, err := readServerFlags(t, "--init-single")
	require.NoError(t, err)
	require.True(t, cfg.Init)
	require.True(t, cfg.InitSingle)
}
