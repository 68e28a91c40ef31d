package e2e

import (
	"flag"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var update = flag.Bool("update", false, "write the golden files instead of comparing with them")

// golden compares a text with testdata/NAME.golden. Values that differ between runs are
// replaced first, see scrub. To accept a new text, write the file again and read its diff:
//
//	go test ./cmd/muster/e2e -run TestThatUsesIt -update
//
// Replace values that scrub does not know before the call:
//
//	golden(t, "drain", strings.ReplaceAll(text, blockID, "BLOCK"))
func golden(t *testing.T, name, text string) {
	t.Helper()
	text = scrub(text)
	path := filepath.Join("testdata", name+".golden")
	if *update {
		require.NoError(t, os.MkdirAll("testdata", 0o755))
		require.NoError(t, os.WriteFile(path, []byte(text), 0o644))
		return
	}
	want, err := os.ReadFile(path)
	require.NoError(t, err, "no golden file yet? go test ./cmd/muster/e2e -run '^%s$' -update", t.Name())
	require.Equal(t, string(want), text, "%s; where the change is meant: -update", path)
}

// golden runs one command against node i and compares its output and exit code with
// testdata/NAME.golden.
func (b *bed) golden(t *testing.T, name string, i int, args ...string) {
	t.Helper()
	golden(t, name, b.transcript(i, args))
}

// story runs several command lines against node i and compares their combined output
// with one golden file. An argument with spaces must be in single quotes: 'a b'.
func (b *bed) story(t *testing.T, name string, i int, lines ...string) {
	t.Helper()
	var text strings.Builder
	for _, line := range lines {
		text.WriteString(b.transcript(i, wordsOf(line)))
	}
	golden(t, name, text.String())
}

// transcript runs a command and returns its terminal output, followed by the exit code if that is
// not 0.
func (b *bed) transcript(i int, args []string) string {
	time.Sleep(time.Millisecond) // without a sleep, all commands would have the same timestamp on the virtual clock
	out, msg, code := b.try(i, args...)
	shown := slices.Clone(args)
	for k, a := range shown {
		if strings.ContainsAny(a, " {}*") || a == "" {
			shown[k] = "'" + a + "'"
		}
	}
	text := "$ muster " + strings.Join(shown, " ") + "\n" + ended(out)
	for line := range strings.Lines(ended(msg)) {
		text += "2> " + line
	}
	if code != 0 {
		text += fmt.Sprintf("exit %d\n", code)
	}
	return strings.ReplaceAll(text, b.dir, "DIR") + "\n"
}

func ended(text string) string {
	if text == "" || strings.HasSuffix(text, "\n") {
		return text
	}
	return text + "\n"
}

// wordsOf splits a command line at spaces, except within single quotes.
func wordsOf(line string) []string {
	var words []string
	for k, part := range strings.Split(line, "'") {
		if k%2 == 1 {
			words = append(words, part)
		} else {
			words = append(words, strings.Fields(part)...)
		}
	}
	return words
}

// varying lists the table columns whose cells differ between runs.
var varying = map[string]bool{
	"VERSION": true, "REVISION": true, "APPLIED": true, "LAG": true, "LAST CONTACT": true, "TIME": true, "STORE": true,
	"DISK FREE": true, "SERIES": true, "INCARNATION": true, "CREATED": true, "CHANGED": true, "EXPIRES": true, "ID": true,
	"CLOCK": true, "AGE": true, "CA": true, "RENEWS": true, "SIZE": true, "FILE": true, "INDEX": true, "TERM": true,
	"LAST TERM/INDEX": true, "EVENTS": true,
}

// varyingFields are JSON fields with numbers that differ between runs.
const varyingFields = `version|revision|serving_revision|applied|announced|lag|last_contact_ms|series|disk_free_bytes|incarnation|changed|size|bytes|` +
	`state_hash|clock_offset_ms|index|term`

// scrubs lists, in order, the replacements that mask values in command output that differ between
// runs.
var scrubs = []struct {
	is *regexp.Regexp
	to string
}{
	{regexp.MustCompile(`\bMUSTER(T?)1\.[A-Za-z0-9_.-]+`), `MUSTER${1}1.SECRET`},
	{regexp.MustCompile(`(?m)^[A-Za-z0-9_-]{43}$`), `SECRET`},
	{regexp.MustCompile(`\b127\.\d+\.\d+\.(\d+):\d+`), `n$1.test:PORT`},
	{regexp.MustCompile(`\b(?:10|172|192)\.\d+\.\d+\.\d+:\d+`), `HOST:PORT`},
	{regexp.MustCompile(`\b\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?:Z|[+-]\d\d:\d\d)?`), `TIME`},
	{regexp.MustCompile(`\b\d{8}T?-?\d{6}Z?\b`), `TIME`},
	{regexp.MustCompile(`\b[0-9a-f]{40,128}\b`), `HASH`},
	{regexp.MustCompile(`\b[0-9a-f]{32}\b`), `HEX32`},
	{regexp.MustCompile(`\b[0-9a-f]{8}-(?:[0-9a-f]{4}-){3}[0-9a-f]{12}\b`), `UUID`},
	{regexp.MustCompile(`\b[0-7][0-9A-HJKMNP-TV-Z]{25}\b`), `ULID`},
	{regexp.MustCompile(`"(` + varyingFields + `)": ?-?\d+(?:\.\d+)?`), `"$1": N`},
	{regexp.MustCompile(`("[a-z_]*id": ?)"[a-z2-7]{8}"`), `$1"TOKENID"`},
	{regexp.MustCompile(`\b([Tt]oken) [a-z2-7]{8}\b`), `$1 TOKENID`},
	{regexp.MustCompile(`\b(revision|version|incarnation|uid|pid|process|index|term) \d+`), `$1 N`},
	{regexp.MustCompile(`\b(?:\d+[hm])*\d+(?:\.\d+)?(?:ns|µs|ms|s)\b`), `DURATION`},
	{regexp.MustCompile(`\b\d+ (?:ms|seconds?|s)\b`), `DURATION`},
	{regexp.MustCompile(`\b\d+(?:\.\d+)? [KMGT]i?B\b`), `SIZE`},
	// On a busy machine, a connection attempt can time out before it is refused.
	{regexp.MustCompile(`dial tcp \S+:PORT: connect: connection refused`), `UNREACHABLE`},
	{regexp.MustCompile(`(, |"error": ?")timed out`), `${1}UNREACHABLE`},
	// The status that is printed after a join, including the failure tolerance, depends on timing.
	{regexp.MustCompile(`(?m)^2> (?:CLUSTER |NODE +ADDRESS |(?:NODE|n\d+) +\S+:PORT |voters \d+ of |[!*] |  see \S*docs/|ring \w+: [█░]).*\n`), ``},
	{regexp.MustCompile(`(?m)^2> (?:Any .* may fail now .*|The cluster cannot tolerate a node failure yet: .*|The failure tolerance is 0: .*| +- [^:]+: .(?:muster|systemctl) .*)\n`), ``},
}

// ownName matches the name of the user that runs the tests, but only where the output names the
// author of a change, because a user name such as "nobody" also occurs in ordinary text.
var ownName = sync.OnceValue(func() *regexp.Regexp {
	u, err := user.Current()
	if err != nil {
		return regexp.MustCompile(`$^`)
	}
	return regexp.MustCompile(`(by |  |": ?")` + regexp.QuoteMeta(u.Username) + `\b`)
})

// scrub masks values that differ between runs: addresses, times, durations with seconds, sizes,
// IDs, tokens, revisions, versions, and the cells of varying table columns. Column widths vary too,
// so columns are separated by two spaces. Command lines are left unchanged.
func scrub(text string) string {
	var out strings.Builder
	for line := range strings.Lines(scrubTables(text)) {
		if !strings.HasPrefix(line, "$ ") {
			for _, s := range scrubs {
				line = s.is.ReplaceAllString(line, s.to)
			}
			line = ownName().ReplaceAllString(line, "${1}local")
		}
		out.WriteString(line)
	}
	return out.String()
}

var (
	heading = regexp.MustCompile(`^[A-Z][A-Z/% ]*(?:  +[A-Z][A-Z/% ]*)+$`)
	column  = regexp.MustCompile(`[A-Z][A-Z/%]*(?: [A-Z][A-Z/%]*)*`)
)

// scrubTables masks the table columns whose values differ between runs. It recognizes tables by
// their upper-case headings.
func scrubTables(text string) string {
	var out strings.Builder
	var names []string
	var starts []int
	for line := range strings.Lines(text) {
		bare := strings.TrimRight(line, " \n")
		if heading.MatchString(bare) {
			names, starts = column.FindAllString(bare, -1), nil
			for _, at := range column.FindAllStringIndex(bare, -1) {
				starts = append(starts, at[0])
			}
			out.WriteString(strings.Join(names, "  ") + "\n")
			continue
		}
		cells := cellsOf([]rune(bare), starts)
		if cells == nil {
			names, starts = nil, nil
			out.WriteString(line)
			continue
		}
		for k, cell := range cells {
			if varying[names[k]] && cell != "" && cell != "-" {
				cells[k] = "*"
			}
		}
		out.WriteString(strings.TrimRight(strings.Join(cells, "  "), " ") + "\n")
	}
	return out.String()
}

// cellsOf splits a line of a text table into cells at the given column offsets. It returns nil if
// the line is not a table row.
func cellsOf(row []rune, starts []int) []string {
	if len(starts) == 0 || len(row) == 0 {
		return nil
	}
	cells := make([]string, len(starts))
	for k, from := range starts {
		if from > len(row) {
			break
		}
		if from > 0 && (row[from-1] != ' ' || from > 1 && row[from-2] != ' ') {
			return nil
		}
		to := len(row)
		if k+1 < len(starts) {
			to = min(to, starts[k+1])
		}
		cells[k] = strings.TrimRight(string(row[from:to]), " ")
	}
	return cells
}

// TestScrubLeavesWhatDoesNotVary checks that scrub keeps constant values, so that a golden test
// fails if one changes.
func TestScrubLeavesWhatDoesNotVary(t *testing.T) {
	for _, c := range [][2]string{
		{"NODE  ADDRESS      ROLE    LAST CONTACT  LAG  SLOTS\nn1    127.9.1.1:80  leader  -             0    4096\n", // the row is not aligned with the heading, so this is not a table
			"NODE  ADDRESS  ROLE  LAST CONTACT  LAG  SLOTS\nn1    n1.test:PORT  leader  -             0    4096\n"},
		{
			"NODE  ADDRESS       ROLE    LAST CONTACT  LAG  SLOTS\nn1    127.9.1.1:80  leader  -             0    4096\nn2                  voter   34 ms         12   4095\n",
			"NODE  ADDRESS  ROLE  LAST CONTACT  LAG  SLOTS\nn1  n1.test:PORT  leader  -  *  4096\nn2    voter  *  *  4095\n",
		},
		{"created ring hard at revision 41, applied on n1, n2\n", "created ring hard at revision N, applied on n1, n2\n"},
		{`{"version": 41,"slots": 4096, "id": "abcdefgh", "name": "replicas"}`, `{"version": N,"slots": 4096, "id": "TOKENID", "name": "replicas"}`},
		{"token abcdefgh, shown this once, until 2026-11-22T15:18:39Z:\nMUSTERT1.abc.def_-9\n", "token TOKENID, shown this once, until TIME:\nMUSTERT1.SECRET\n"},
		{"retention 15d or 10m; changed 12s ago by bob", "retention 15d or 10m; changed DURATION ago by bob"},
		{"81 GiB free, 1m12.5s, 64 slots, 0.5s", "SIZE free, DURATION, 64 slots, DURATION"},
	} {
		require.Equal(t, c[1], scrub(c[0]))
	}
}
