//go:build integration

package e2e

import (
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// machines runs the manual's commands with a working directory for each node.
type machines struct {
	*bed
	token string // the latest join token
}

func (m *machines) path(i int, name string) string {
	return filepath.Join(m.dir, m.nodes[i].cfg.Name, name)
}

// section runs the commands under a heading, and returns the output of each muster command.
func (m *machines) section(page, heading string) (outputs []string) {
	m.t.Helper()
	text := sectionOf(m.t, page, heading)
	if strings.Contains(text, "Stop the node") {
		m.stop(0)
	}
	for _, line := range commandsIn(text) {
		i := int(line[1] - '1')
		command := strings.NewReplacer(" TOKEN ", " "+m.token+" ", "10.0.0.1:19391", m.nodes[0].cfg.Peer, "./bucket", m.path(i, "bucket")).Replace(line[len("n1$ "):])
		words := shellWords(command)
		switch {
		case words[0] != "muster":
			cmd := exec.Command("sh", "-ec", command)
			cmd.Dir = m.path(i, "")
			out, err := cmd.CombinedOutput()
			require.NoError(m.t, err, "%s", out)
		case words[1] == "server":
			m.serve(i, words[2:])
		case words[1] == "token":
			m.token = matchIn(m.t, m.cli(i, words[1:]...), `(MUSTER1\.\S+)`)
		case words[2] == "status":
			outputs = append(outputs, m.awaitHealthy(i, words[3:]...))
		case words[2] == "join":
			_, notes, code := m.try(i, words[1:]...)
			require.Zero(m.t, code, notes)
			outputs = append(outputs, notes)
		default:
			outputs = append(outputs, m.cli(i, words[1:]...))
		}
	}
	return outputs
}

// serve starts a node with the given flags, on the test's addresses.
func (m *machines) serve(i int, flags []string) {
	m.t.Helper()
	cfg := &m.nodes[i].cfg
	at := slices.Index(flags, "--data-dir")
	cfg.DataDir = m.path(i, flags[at+1])
	flags = slices.Delete(flags, at, at+2)
	at = slices.Index(flags, "bucket.yml")
	if at >= 0 {
		flags[at] = m.path(0, "bucket.yml") // the machines share the bucket
	}
	parsed, err := configFromFlags(m.t, flags...)
	require.NoError(m.t, err)
	cfg.Init = parsed.Init
	cfg.InitSingle = parsed.InitSingle
	cfg.Bucket = parsed.Bucket
	m.start(i)
	if cfg.Init {
		m.settle()
	}
}

func TestFromOneMachineToThreeAsTheManualSays(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const page = "docs/one-machine.md"
		m := &machines{bed: emptyBed(t, 3)}
		var log lockedLog
		m.nodes[0].cfg.Log = slog.New(slog.NewMultiHandler(testLog(t, 0).Handler(), slog.NewTextHandler(&log, nil)))
		write := func(i int) {
			time.Sleep(time.Second)
			m.write(i, "", batch("m", 50, time.Now().UnixMilli())...)
		}
		count := func(i int) float64 {
			return m.query(i, "-t", "default-tenant", "sum(count_over_time(m[1d]))")["{}"]
		}
		m.section("README.md", "One machine")
		write(0)
		m.stop(0)
		time.Sleep(5 * time.Hour) // the first samples become old enough for the bucket
		m.section(page, "A directory as the bucket")
		write(0)
		for minutes := 0; ; minutes++ {
			blocks, err := filepath.Glob(m.path(0, "bucket/*/meta.json"))
			require.NoError(t, err)
			if len(blocks) > 0 {
				break
			}
			require.Less(t, minutes, 60, "no block was uploaded")
			time.Sleep(time.Minute)
		}
		m.section("docs/backup.md", "Back up one machine")
		write(0)
		require.EqualValues(t, 150, count(0))

		m.stop(0)
		for _, name := range []string{"data", "bucket", "bucket.yml"} {
			require.NoError(t, os.RemoveAll(m.path(0, name)))
		}
		m.section("docs/backup.md", "Restore one machine")
		require.EqualValues(t, 100, count(0))
		write(0)

		lastJoin := m.section(threeMachinesPage, "Grow to three nodes")[1]
		require.Contains(t, lastJoin, "ring default has replication factor 1.\n")
		require.Contains(t, lastJoin, "`muster ring set default --replication-factor 3 --data-dir "+m.path(2, "data")+"`")
		testkit.Until(t, "a node may fail", func() bool {
			time.Sleep(time.Second)
			return strings.Contains(m.awaitHealthy(0), "failure tolerance 1")
		})
		m.stop(0)
		write(1)
		require.EqualValues(t, 200, count(2))
		require.NotContains(t, log.String(), "remove --init-single")
		m.start(0) // still with --init-single
		m.settle()
		require.Contains(t, log.String(), "remove --init-single")
		require.EqualValues(t, 200, count(0))
		require.Equal(t, 3, m.nodes[0].node.Cluster.State().Ring("default").RF())
	})
}

func TestAPlainInitNamesTheCommandForOneNode(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		b := emptyBed(t, 1)
		b.start(0)
		out := b.cli(0, "cluster", "init", "--tenant-auth", "header", "--slots", "64")
		command := matchIn(t, out, "on this node alone: `muster (.*) --data-dir ")
		status, _, _ := b.try(0, "cluster", "status")
		require.Contains(t, status, command)
		b.cli(0, strings.Fields(command)...)
		b.write(0, "a", batch("m", 5, time.Now().UnixMilli())...)
		require.Len(t, b.query(0, "-t", "a", "m"), 5)
	})
}
