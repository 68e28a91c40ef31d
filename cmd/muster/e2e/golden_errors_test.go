package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// kind is a category of command errors.
type kind struct {
	file  string // the NAME part of the golden file name errors_NAME.golden
	codes []int
	lines func(mistake, leafCommand) []string
	// required reports whether the table of failing command lines (mistakes) must have
	// an entry in this error category for a command.
	required func(mistake, leafCommand) bool
}

func split(lines string) []string {
	if lines == "" {
		return nil
	}
	return strings.Split(lines, "|")
}

func always(mistake, leafCommand) bool { return true }

func asksServer(m mistake, _ leafCommand) bool { return m.role != "" }

func goodLine(m mistake, _ leafCommand) []string { return []string{m.good} }

var kinds = map[string]kind{
	"usage":     {"usage", []int{exitUsage, exitFailed}, usageLines, always},
	"no server": {"noserver", []int{exitFailed}, goodLine, asksServer},
	"no cluster": {"nocluster", []int{exitFailed, exitUnhealthy}, goodLine, func(m mistake, v leafCommand) bool {
		return asksServer(m, v) && m.withoutCluster == ""
	}},
	"not found": {"notfound", []int{exitFailed, exitUsage}, func(m mistake, _ leafCommand) []string { return split(m.notFound) }, func(_ mistake, v leafCommand) bool {
		return v.namesObject()
	}},
	"exists": {"conflict", []int{exitConflict, exitUsage}, func(m mistake, _ leafCommand) []string { return split(m.conflict) }, func(m mistake, v leafCommand) bool {
		return strings.HasSuffix(v.verb, " create") && !strings.Contains(v.verb, "token") || v.verb == "cluster init" || v.verb == "cluster join"
	}},
	"stale": {"stale", []int{exitConflict}, func(m mistake, v leafCommand) []string {
		if !v.has("if-version") {
			return nil
		}
		return []string{m.good + " --if-version 1"}
	}, func(_ mistake, v leafCommand) bool { return v.has("if-version") }},
	"refused": {"refused", []int{exitUsage}, func(m mistake, _ leafCommand) []string { return split(m.refused) }, func(m mistake, v leafCommand) bool {
		return asksServer(m, v) && v.sendsValues()
	}},
	"denied": {"denied", []int{exitDenied}, goodLine, asksServer},
	"no leader": {"noleader", []int{exitNoLeader}, goodLine, func(m mistake, v leafCommand) bool {
		return asksServer(m, v) && m.withoutLeader == ""
	}},
}

// usageLines derives invalid command lines from the flags and arguments of a command.
func usageLines(m mistake, v leafCommand) []string {
	lines := []string{m.good + " --bogus"}
	if !strings.Contains(v.ArgsUsage, "...") {
		lines = append(lines, m.good+" one two three")
	}
	if v.ArgsUsage != "" && v.ArgsUsage[0] != '[' {
		lines = append(lines, "")
	}
	if f := v.numberFlag(); f != "" {
		lines = append(lines, m.good+" "+f+" many")
	}
	if f := v.valueFlag(); f != "" {
		lines = append(lines, m.good+" "+f)
	}
	return append(lines, split(m.usage)...)
}

// everyMistake returns the failing command lines from the tables `mistakes` and `offlineMistakes`,
// keyed by command name.
func everyMistake(t *testing.T) map[string]mistake {
	t.Helper()
	all := map[string]mistake{}
	for _, m := range append(append([]mistake{}, mistakes...), offlineMistakes...) {
		require.NotContains(t, all, m.verb)
		all[m.verb] = m
	}
	return all
}

// errorsOf concurrently runs all failing command lines of one error category and compares the
// output with that category's golden file. Each line runs with and without -o json, and both
// outputs must state the problem and the next step.
func (b *bed) errorsOf(t *testing.T, name string, i int, before func(mistake) []string) {
	b.errorsWhile(t, name, i, false, before)
}

// errorsWhile is like errorsOf but selects the commands: if the `forming` argument is true, it runs
// only those that work before a cluster exists; otherwise it runs all other commands.
func (b *bed) errorsWhile(t *testing.T, name string, i int, forming bool, before func(mistake) []string) {
	t.Helper()
	k, all := kinds[name], everyMistake(t)
	if forming {
		k.file += "_forming"
	}
	type asked struct {
		args   []string
		golden string
	}
	var todo []*asked
	for _, v := range leafCommands() {
		m := all[v.verb]
		if !k.required(m, v) && (name != "not found" && name != "exists" && name != "refused") {
			continue
		}
		if name == "refused" && (m.withoutCluster != "") != forming {
			continue
		}
		for _, line := range k.lines(m, v) {
			args := wordsOf(v.verb + " " + strings.NewReplacer("DIR", b.dir, "JOIN", joinToken).Replace(line))
			todo = append(todo, &asked{args: append(args, before(m)...)})
		}
	}
	require.NotEmpty(t, todo)
	var wg sync.WaitGroup
	slots := make(chan struct{}, 16)
	for _, a := range todo {
		wg.Go(func() {
			slots <- struct{}{}
			defer func() { <-slots }()
			a.golden = b.mistaken(t, i, a.args, k)
		})
	}
	wg.Wait()
	var text strings.Builder
	for _, a := range todo {
		text.WriteString(a.golden)
	}
	golden(t, "errors_"+k.file, text.String())
}

// mistaken runs a failing command with text and with JSON output, and returns the transcript.
func (b *bed) mistaken(t *testing.T, i int, args []string, k kind) string {
	said := strings.TrimSuffix(b.transcript(i, args), "\n")
	said = strings.NewReplacer("https://"+b.nodes[i].cfg.HTTP, "SERVER", joinToken, "TOKEN").Replace(said)
	if k.file == "usage" {
		b.asJSON(t, i, args, said, k)
		return said + "\n"
	}
	return said + b.asJSON(t, i, args, said, k) + "\n"
}

func (b *bed) asJSON(t *testing.T, i int, args []string, said string, k kind) string {
	// Put -o json first: a trailing flag that is missing its value would consume it.
	out, msg, code := b.try(i, append([]string{"-o", "json"}, args...)...)
	lines := strings.Split(strings.TrimSpace(msg), "\n")
	last := lines[len(lines)-1] // the error is the last line of stderr, after any progress lines
	var f failure
	if !assert.NoError(t, json.Unmarshal([]byte(last), &f), "%v: %s%s", args, out, msg) {
		return ""
	}
	assert.Empty(t, out, "%v: errors go to stderr", args)
	assert.Contains(t, k.codes, code, "%v: %s", args, msg)
	assert.NotEmpty(t, f.Next, "%v: what to do about: %s", args, f.Text)
	assert.NotEmpty(t, f.Text, "%v", args)
	assert.Contains(t, scrub(said), fmt.Sprintf("exit %d\n", code), "%v", args)
	assert.Contains(t, scrub(said), strings.TrimSpace(scrub("2> muster: " + strings.ReplaceAll(f.Text, b.dir, "DIR")))[len("2> muster: "):], "%v", args)
	return "2> " + strings.ReplaceAll(last, b.dir, "DIR") + "\n"
}

// joinToken is a well-formed join token that no cluster has issued.
var joinToken = "MUSTER1." + strings.Repeat("0a", 32) + ".abcdefgh." + strings.Repeat("S", 42) + "A"

func noMore(mistake) []string { return nil }

// files writes the input files that the failing command lines in these tests refer to.
func (b *bed) files(t *testing.T) {
	t.Helper()
	for name, text := range map[string]string{
		"norule.yaml": "- action: shout\n", "tenants.yaml": "- id: team-a\n  retention: 30d\n", "field.yaml": "- id: team-a\n  retentoin: 30d\n", "twice.yaml": "- id: team-a\n- id: team-a\n",
		"value.yaml": "id: team-a\nretention: -1\n", "empty.yaml": "", "empty.json": "[]", "taken.key": "a key\n",
		"hashrings.json":   `[{"hashring":"imported","tenants":["imported"],"endpoints":["10.0.0.1:19391"]}]`,
		"rules.yaml":       "groups: []\n",
		"foreign.snapshot": string(foreign(t)),
	} {
		require.NoError(t, os.WriteFile(filepath.Join(b.dir, name), []byte(text), 0o600))
	}
	require.NoError(t, os.MkdirAll(filepath.Join(b.dir, "keys"), 0o700))
}

// TestUsageErrors checks usage errors, and the errors of all commands when there is no server or no
// cluster.
func TestUsageErrors(t *testing.T) {
	testkit.Story(t)
	t.Parallel() // this test uses the real clock, because `muster server` handles signals
	b := emptyBed(t, 1)
	b.files(t)
	require.NoError(t, os.WriteFile(filepath.Join(b.dir, "a.snapshot"), foreign(t), 0o600))
	b.errorsOf(t, "usage", 0, noMore)
	b.errorsOf(t, "no server", 0, noMore)
	b.start(0)
	b.errorsOf(t, "no cluster", 0, noMore)
	b.errorsWhile(t, "refused", 0, true, noMore)
}

// TestRefusals checks the errors for requests that are invalid, conflicting or not permitted.
func TestRefusals(t *testing.T) {
	testkit.Story(t)
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 1, 1)
		b.files(t)
		b.cli(0, "tenant", "create", "team-a")
		b.cli(0, "ring", "create", "hard", "--tenants", "team-a", "--replication-factor", "1", "--slots", "8")
		b.cli(0, "snapshot", "save", filepath.Join(b.dir, "a.snapshot"))
		b.settle()
		b.newTenantToken("team-a", "--name", "TOKEN") // for the lines that rotate it
		for _, name := range []string{"not found", "exists", "stale", "refused"} {
			b.errorsOf(t, name, 0, noMore)
		}

		// For each role that a command can require, create a token that must be rejected: one with
		// the next lower role or, for the lowest role, a revoked token.
		files := map[string]string{}
		for need, role := range map[string]string{"viewer": "viewer", "operator": "viewer", "admin": "operator"} {
			text := b.cli(0, "token", "create", "--role", role, "-o", "json")
			var made struct{ ID, Token string }
			require.NoError(t, json.Unmarshal([]byte(text), &made))
			files[need] = filepath.Join(b.dir, "below-"+need)
			require.NoError(t, os.WriteFile(files[need], []byte(made.Token), 0o600))
			if need == role {
				b.cli(0, "token", "revoke", made.ID)
			}
		}
		b.errorsOf(t, "denied", 0, func(m mistake) []string {
			return []string{"--server", "https://" + b.nodes[0].cfg.HTTP, "--token-file", files[m.role]}
		})
		// None of the failed commands has changed anything.
		require.Equal(t, 1, strings.Count(b.cli(0, "tenant", "list"), "team-a"))
		require.Equal(t, "1", regexp.MustCompile(`\b\d+\b`).FindString(b.cli(0, "query", "--all-tenants", "vector(1)")))
	})
}

// TestErrorsWithoutLeader checks the errors of all commands after one of two voters has stopped.
func TestErrorsWithoutLeader(t *testing.T) {
	testkit.Story(t)
	inBubble(t, func(t *testing.T) {
		b := newBed(t, 2, 2)
		b.files(t)
		b.cli(0, "tenant", "create", "team-a")
		b.cli(0, "snapshot", "save", filepath.Join(b.dir, "a.snapshot"))
		b.settle()
		b.stop(1)
		testkit.Eventually(b.t, "the leader is missed", func() error {
			if _, msg, code := b.try(0, "tenant", "list"); code != exitNoLeader {
				return fmt.Errorf("exit %d: %s", code, msg)
			}
			return nil
		})
		b.errorsOf(t, "no leader", 0, noMore)
	})
}

// TestEveryCommandHasErrorsInGoldenFiles checks that the table of failing command lines covers
// every kind of error that each command can return.
func TestEveryCommandHasErrorsInGoldenFiles(t *testing.T) {
	all, verbs := everyMistake(t), leafCommands()
	known := map[string]bool{}
	for _, v := range verbs {
		known[v.verb] = true
		m, ok := all[v.verb]
		if !assert.True(t, ok, "%s: which mistakes can one make? say so in the table", v.verb) {
			continue
		}
		for name, k := range kinds {
			lines := k.lines(m, v)
			if !k.required(m, v) && len(lines) == 0 {
				continue
			}
			if k.required(m, v) {
				assert.NotEmpty(t, lines, "%s: the table has no line for: %s", v.verb, name)
			}
		}
		if ask := v.has("dry-run"); ask {
			assert.NotEmpty(t, m.role, "%s changes something: which role may?", v.verb)
		}
		for name, k := range kinds {
			if !k.required(m, v) {
				continue
			}
			file := "errors_" + k.file
			if name == "refused" && m.withoutCluster != "" {
				file += "_forming"
			}
			raw, err := os.ReadFile(filepath.Join("testdata", file+".golden"))
			require.NoError(t, err)
			assert.Regexp(t, `(?m)^\$ muster `+regexp.QuoteMeta(v.verb)+`( .*)?\n(2> .*\n)+exit [1-6]$`, string(raw), "%s: no golden for: %s", v.verb, name)
		}
	}
	for verb := range all {
		assert.True(t, known[verb], "%s is no verb", verb)
	}
}
