package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	urfave "github.com/urfave/cli/v2"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/cmd/muster/server"
	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// migrationFiles holds the contents of the files that docs/move-from-thanos.md refers to.
var migrationFiles = map[string]string{
	"hashrings.json": `[
		{"hashring": "hard", "tenants": ["team-x"], "endpoints": ["receive-0.receive:10901", "receive-1.receive:10901", {"address": "receive-2.receive:10901", "az": "c"}]},
		{"hashring": "soft", "endpoints": ["receive-0.receive:10901", "receive-1.receive:10901", "receive-2.receive:10901"]}
	]`,
	"tenants.yaml": "- id: team-x\n  retention: 3d\n",
}

// migrationPlaceholders maps the placeholders in docs/move-from-thanos.md to test values.
var migrationPlaceholders = map[string]string{"TENANT": "team-x", "ID": "team-x", "RING": "default", "NODE": "n3"}

// TestMovingFromThanosAsTheDocumentSays runs the commands of the migration guide in order, on nodes
// configured as it describes, and checks the results that it promises.
func TestMovingFromThanosAsTheDocumentSays(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		text, err := os.ReadFile("../../../docs/move-from-thanos.md")
		require.NoError(t, err)
		m := &thanosMigration{bed: emptyBed(t, 3), dir: t.TempDir()}
		m.file("bucket.yaml", fmt.Sprintf("{type: FILESYSTEM, config: {directory: %q}}", t.TempDir()))
		for name, text := range migrationFiles {
			m.file(name, text)
		}
		typed := musterCommandsIn(string(text) + sectionOf(t, "docs/thanos-reference.md", "Routers"))
		require.Greater(t, len(typed), 4)
		for _, args := range typed {
			m.types(args)
		}
		require.True(t, m.formed && m.imported)
		m.write(0, "team-x", batch("up", 30, time.Now().UnixMilli())...)
		m.showsItsLabels()
	})
}

// thanosMigration is a cluster that is being set up by following the migration guide.
type thanosMigration struct {
	*bed
	dir              string
	formed, imported bool
}

func (m *thanosMigration) file(name, text string) {
	require.NoError(m.t, os.WriteFile(filepath.Join(m.dir, name), []byte(text), 0o600))
}

// musterCommandsIn returns the arguments of each muster command in the indented lines of a text.
func musterCommandsIn(text string) (typed [][]string) {
	text = strings.ReplaceAll(text, "\\\n", " ")
	for line := range strings.Lines(text) {
		command, indented := strings.CutPrefix(line, "    ")
		if prompt, rest, ok := strings.Cut(command, "$ "); ok && !strings.Contains(prompt, " ") {
			command = rest
		}
		if command, found := strings.CutPrefix(command, "muster "); indented && found {
			typed = append(typed, shellWords(command))
		}
	}
	return typed
}

// shellWords splits a line into words like a shell that supports only single quotes and comments.
func shellWords(line string) (words []string) {
	for i, part := range strings.Split(line, "'") {
		if i%2 == 1 {
			words = append(words, part)
			continue
		}
		part, comment, _ := strings.Cut(part, " #")
		words = append(words, strings.Fields(part)...)
		if comment != "" {
			break
		}
	}
	return words
}

// The `types` method runs one command from the migration guide, as if a user had typed it.
func (m *thanosMigration) types(args []string) {
	m.t.Helper()
	for i, a := range args {
		if _, err := os.Stat(filepath.Join(m.dir, a)); err == nil || strings.HasPrefix(a, "/") {
			args[i] = filepath.Join(m.dir, a)  // keep all files inside the test's directory
			if i > 0 && args[i-1] == "--out" { // the guide assumes that the output directory exists
				require.NoError(m.t, os.MkdirAll(args[i], 0o700))
			}
		} else if word, ok := migrationPlaceholders[a]; ok {
			args[i] = word
		}
	}
	switch command := strings.Join(args, " "); {
	case strings.HasPrefix(command, "server "):
		m.serves(args)
	case strings.HasPrefix(command, "cluster init "):
		m.inits(args)
	case strings.HasPrefix(command, "ring import "):
		m.imports(args)
	case strings.HasPrefix(command, "query "): // at this step of the migration guide, senders write to both Thanos and muster
		m.write(0, "team-x", batch("up", 30, time.Now().UnixMilli())...)
		fallthrough
	default:
		testkit.Eventually(m.t, "muster "+command, func() error { // retry, because the status may be unhealthy until the leader has a heartbeat from every node
			if out, msg, code := m.try(1, args...); code != 0 {
				return fmt.Errorf("exit %d: %s%s", code, out, msg)
			}
			return nil
		})
	}
}

// serves starts three nodes with the flags that the migration guide gives for one node.
// Addresses and timing come from the test setup.
func (m *thanosMigration) serves(args []string) {
	if m.nodes[0].node != nil {
		return
	}
	var flags server.Config
	app := &urfave.App{Flags: cli.Commands().Flags, Commands: []*urfave.Command{{
		Name: "server", Flags: cli.Commands().Command("server").Flags,
		Action: func(c *urfave.Context) (err error) {
			flags, err = cli.ServerConfig(c, slog.New(slog.DiscardHandler))
			return err
		},
	}}}
	require.NoError(m.t, app.Run(append([]string{"muster"}, args...)), "%v", args)
	require.Equal(m.t, "n1", flags.Name)
	for i, r := range m.nodes {
		r.cfg.Zone, r.cfg.Bucket, r.cfg.TenantHeader = string(rune(flags.Zone[0]+byte(i))), flags.Bucket, flags.TenantHeader
		r.cfg.StoreTLS = flags.StoreTLS
		m.start(i)
	}
}

func (m *thanosMigration) inits(args []string) {
	var made struct {
		JoinTokens []string `json:"join_tokens"`
	}
	require.NoError(m.t, json.Unmarshal([]byte(m.cli(0, append(args, "--join-tokens", "2", "-o", "json")...)), &made))
	for i, token := range made.JoinTokens {
		m.join(i+1, token, 0)
	}
	m.settle()
	m.formed = true
}

// imports checks that a dry run of `ring import` changes nothing, that the real import
// creates the rings, and that repeating it changes nothing.
func (m *thanosMigration) imports(args []string) {
	m.t.Helper()
	rings := func() int { return len(m.nodes[0].node.Cluster.State().Rings()) }
	had := rings()
	m.cli(0, args...)
	for i, a := range args {
		if a == "--dry-run" {
			require.Equal(m.t, had, rings(), "a dry run changes nothing")
			m.cli(0, append(args[:i:i], args[i+1:]...)...)
		}
	}
	require.Equal(m.t, 2, rings())
	st := m.nodes[0].node.Cluster.State()
	require.Equal(m.t, "hard", st.RouteOf("team-x").Spec.GetName())
	require.Equal(m.t, "default", st.RouteOf("anybody").Spec.GetName(), "the hashring without tenants takes the rest")
	require.Equal(m.t, 3, st.RouteOf("team-x").RF())
	at := st.Ring("hard").Spec.GetVersion()
	require.NotContains(m.t, m.cli(0, args...), "created")
	require.Equal(m.t, at, m.nodes[0].node.Cluster.State().Ring("hard").Spec.GetVersion(), "the same file again is no change")
	m.imported = true
}

// showsItsLabels checks that each node's series carry the replica label that the guide configures
// for the Querier's deduplication.
func (m *thanosMigration) showsItsLabels() {
	m.t.Helper()
	for i, n := range m.nodes {
		testkit.Eventually(m.t, "the store door of "+n.cfg.Name+" shows its series", func() error {
			got, err := m.series(i, "up")
			if err != nil || len(got) == 0 {
				return errors.Join(errors.New("no series"), err)
			}
			for _, ls := range got {
				require.Equal(m.t, "team-x", ls["tenant_id"])
				require.Equal(m.t, n.cfg.Name, ls["receive_replica"])
			}
			return nil
		})
	}
}

// series returns the label sets of a metric's series from the StoreAPI of node i.
func (m *thanosMigration) series(i int, name string) (out []map[string]string, err error) {
	conn, err := dialGRPC(m.nodes[i].cfg.GRPC, insecure.NewCredentials())
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(m.t.Context(), testkit.Patience)
	defer cancel()
	stream, err := storepb.NewStoreClient(conn).Series(ctx, &storepb.SeriesRequest{
		MaxTime: 1 << 60, Matchers: []*storepb.LabelMatcher{{Type: storepb.LabelMatcher_EQ, Name: "__name__", Value: name}},
	})
	for err == nil {
		var resp *storepb.SeriesResponse
		if resp, err = stream.Recv(); err == nil && resp.GetSeries() != nil {
			ls := map[string]string{}
			for _, l := range resp.GetSeries().GetLabels() {
				ls[l.GetName()] = l.GetValue()
			}
			out = append(out, ls)
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return out, err
}
