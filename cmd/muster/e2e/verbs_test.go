package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	urfave "github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/cmd/muster/cli"
	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestEveryCommandIsInAGoldenFile checks that the output of every command appears in some golden
// file.
func TestEveryCommandIsInAGoldenFile(t *testing.T) {
	files, err := filepath.Glob(filepath.Join("testdata", "*.golden"))
	require.NoError(t, err)
	var all strings.Builder
	for _, f := range files {
		raw, err := os.ReadFile(f)
		require.NoError(t, err)
		all.Write(raw)
		all.WriteByte('\n')
	}
	verbs := 0
	var ask func(words string, commands []*urfave.Command)
	ask = func(words string, commands []*urfave.Command) {
		for _, c := range commands {
			at := words + " " + c.Name
			if len(c.VisibleCommands()) > 0 && c.Action == nil {
				ask(at, c.Subcommands)
				continue
			}
			if c.Hidden || c.Name == "help" {
				continue
			}
			verbs++
			assert.Regexp(t, `(?m)^\$ `+regexp.QuoteMeta(at)+`\b`, all.String(), "no golden file has `%s`", at)
		}
	}
	ask("muster", cli.Commands().Commands)
	require.Greater(t, verbs, 40)
}

// TestReadingCommands compares the output of queries and checks with golden files, masking sample
// timestamps.
func TestReadingCommands(t *testing.T) {
	testkit.Story(t)
	t.Parallel() // uses the real clock, because `muster server` handles signals
	b := newBed(t, 1, 1)
	now := time.Now().Truncate(time.Minute)
	var samples []sample
	for i := range int64(3) {
		samples = append(samples, sample{labels.FromStrings("__name__", "m", "host", fmt.Sprint(i)), now.UnixMilli(), float64(i)})
	}
	b.write(0, "a", samples...)
	at := fmt.Sprint(now.Unix())
	const example = "2026-12-20T10:00:00Z" // in a message; the time of day must not be replaced in it
	times := strings.NewReplacer(example, example, at, "TIME", fmt.Sprint(now.Add(-time.Minute).Unix()), "BEFORE",
		now.UTC().Format(time.RFC3339), "TIME", now.Format(time.RFC3339), "TIME", now.UTC().Format(time.DateTime), "TIME", now.Format("15:04:05"), "TIME")
	var text strings.Builder
	for _, line := range []string{
		"query -t a --time " + at + " m",
		"query -t a --time " + at + " count(m)",
		"query -t a --time " + at + " -o json sum(m)",
		"query -t a --time " + at + " -o csv m",
		"query --all-tenants --time " + at + " m",
		"query -t a --start " + at + " --end " + at + " --step 30s m",
		"query -t a --time " + at + " absent_metric",
		"query -t a m[",
		"query -t b m",
		"query m",
		"query -t a",
		"query -t a --time yesterday m",
		"tenant usage --match nobody",
		"top --match nobody",
		"cluster blocks",
		"cluster verify",
		"cluster verify now",
		"demo now",
		"demo --duration long",
		"selftest now",
		"server now",
		"server --tsdb.block-duration 1s",
		"version",
	} {
		text.WriteString(times.Replace(b.transcript(0, strings.Fields(line))))
	}
	sum := regexp.MustCompile(`responding nodes: [0-9a-f]{16}`)
	golden(t, "reads", sum.ReplaceAllString(text.String(), "responding nodes: SUM"))
}
