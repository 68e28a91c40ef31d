package manual

import (
	"bytes"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/docs"
)

var (
	// mention matches a page of the manual in code or in a configuration file.
	mention = regexp.MustCompile(`(?:tsdb/)?docs/[\w/-]+\.md(?:#[\w-]+)?`)
	// namedSection matches a message such as `see "A block is damaged" in docs/recover.md`.
	namedSection = regexp.MustCompile(`\\"([\w ]+)\\" in (docs/\S+\.md)`)
)

func TestEveryLinkAndMessageLeadsToItsSection(t *testing.T) {
	files := os.DirFS("../..")
	exists := map[string]bool{}
	wanted := map[string]string{"docs/recover.md#a-block-is-damaged": "a released message", "docs/recover.md#a-data-directory-went-back-in-time": "a released message"}
	require.NoError(t, fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		require.NoError(t, err)
		exists[name] = true
		if entry.IsDir() && slices.Contains([]string{".git", "build", "data", "node_modules", "testdata"}, entry.Name()) {
			return fs.SkipDir
		}
		if !slices.Contains([]string{".md", ".go", ".js", ".json", ".yml", ".sh"}, path.Ext(name)) {
			return nil
		}
		source, err := fs.ReadFile(files, name)
		require.NoError(t, err)
		if path.Ext(name) == ".md" {
			collectLinks(t, name, source, exists, wanted)
		} else if bytes.Contains(source, []byte("docs/")) {
			for _, target := range mention.FindAllString(string(source), -1) {
				wanted[target] = name
			}
			for _, m := range namedSection.FindAllStringSubmatch(string(source), -1) {
				wanted[m[2]+"#"+anchorOf(m[1])] = name
			}
		}
		return nil
	}))
	require.Greater(t, len(wanted), 200)
	for target, from := range wanted {
		// Prometheus has its own docs, and TestFilesLinkToFiles checks the links to test data.
		if !exists[target] && !strings.HasPrefix(target, "tsdb/docs/") && !strings.Contains(target, "testdata/") {
			t.Errorf("%s refers to %s, which does not exist", from, target)
		}
	}
}

func TestRenamedHeadingsKeepTheirFormerAnchors(t *testing.T) {
	for name, anchor := range map[string]string{"safeguards.md": "backfill", "series-retention.md": "rules"} {
		require.Contains(t, string(theBook(t).pages[name].HTML), `<p id="`+anchor+`"></p>`+"\n<h2")
	}
}

// collectLinks adds a page's anchors to exists, and the targets of its relative links to wanted.
func collectLinks(t *testing.T, name string, source []byte, exists map[string]bool, wanted map[string]string) {
	if !strings.HasPrefix(name, "docs/") {
		source = append([]byte("# "+name+"\n\n"), source...) // other files need no title
	}
	p, err := parsePage(name, source)
	require.NoError(t, err)
	for _, s := range p.Sections {
		if exists[name+"#"+s.Anchor] {
			t.Errorf("%s has the heading %q twice", name, s.Heading)
		}
		exists[name+"#"+s.Anchor] = true
		for _, l := range s.links {
			if strings.HasPrefix(l.Target, "#") {
				wanted[name+l.Target] = name
			} else if !strings.Contains(l.Target, ":") {
				wanted[path.Join(path.Dir(name), l.Target)] = name
			}
		}
	}
}

func TestStartAndGuidesAreShortAndAvoidInternals(t *testing.T) {
	codeAndTargets := regexp.MustCompile("(?s)```.*?```|`.*?`|muster rules backfill|\\]\\(.*?\\)")
	internals := regexp.MustCompile(`(?i)\b(slot|shard|epoch|door|ledger|catalogue|backfill|ballast)|\b\d+/\d+ of|of the (memory )?budget`)
	words := map[string]int{}
	for name, p := range theBook(t).pages {
		if p.Part != "Start" && p.Part != "Guides" {
			continue
		}
		source, err := fs.ReadFile(docs.Files, name)
		require.NoError(t, err)
		n := len(bytes.Fields(source))
		words[p.Part] += n
		require.LessOrEqual(t, n, 700, name)
		require.Empty(t, internals.FindString(codeAndTargets.ReplaceAllString(string(source), "")), name)
	}
	require.Len(t, words, 2)
	require.LessOrEqual(t, words["Start"], 3000)
	require.LessOrEqual(t, words["Start"]+words["Guides"], 15_000)
}

// A release that adds a page removes as many words elsewhere.
func TestTheManualDoesNotGrow(t *testing.T) {
	words := 0
	for name := range theBook(t).pages {
		source, err := fs.ReadFile(docs.Files, name)
		require.NoError(t, err)
		words += len(bytes.Fields(source))
	}
	require.LessOrEqual(t, words, 59_000, "keep what changes an operator's decision, and move mechanisms to package comments")
}
