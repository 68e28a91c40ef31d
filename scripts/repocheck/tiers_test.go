package repocheck

import (
	"go/build/constraint"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	return string(text)
}

// submatches returns the first group of each match.
func submatches(pattern, text string) (found []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		found = append(found, m[1])
	}
	return found
}

// tiers holds the texts of the Makefile, and of the files that call its targets.
type tiers struct{ makefile, ci, long string }

func readTiers(t *testing.T) tiers {
	t.Chdir(root)
	comments := regexp.MustCompile(`(?m)^#.*`)
	read := func(path string) string { return comments.ReplaceAllString(readText(t, path), "") }
	return tiers{makefile: read("Makefile"), ci: read(".ci/run"), long: read("scripts/testlong.txt")}
}

func (all tiers) targets() []string {
	return slices.Concat(submatches(`stage ([a-z-]+) `, all.ci), submatches(` make ([a-z0-9-]+)`, all.long), []string{"test-long"})
}

// compiles reports whether a tier builds a test file with the given constraint.
func (all tiers) compiles(path string, expr constraint.Expr) bool {
	tags := []string{"", "integration"}
	for _, m := range regexp.MustCompile(`-tags (\w+) .* \./([\w/]+)`).FindAllStringSubmatch(all.makefile, -1) {
		if strings.HasPrefix(path, m[2]) {
			tags = append(tags, m[1])
		}
	}
	return slices.ContainsFunc(tags, func(set string) bool {
		return expr.Eval(func(tag string) bool { return tag == set || tag == "linux" || tag == "unix" })
	})
}

// libraryFault is the variable of the only test without a tier, which fails until hashicorp/raft is fixed.
const libraryFault = "MUSTER_TEST_RAFT_FAST_PATH"

var (
	tierMarker = regexp.MustCompile(`testkit\.(Slowest|Cases|Full|Thanos)\b`)
	skipCall   = regexp.MustCompile(`\bt\.Skip(f|Now)?\(.*`)
)

// problemsOf returns the reasons why no tier runs some tests of a file.
func (all tiers) problemsOf(path, source string) (problems []string) {
	function := ""
	for line := range strings.Lines(source) {
		if rest, ok := strings.CutPrefix(line, "func "); ok {
			function, _, _ = strings.Cut(rest, "(")
		}
		if expr, err := constraint.Parse(line); err == nil && !all.compiles(path, expr) {
			problems = append(problems, "no tier has the build tags "+expr.String())
		}
		if marker := tierMarker.FindString(line); marker != "" && !strings.HasPrefix(function, "Test") {
			problems = append(problems, "scripts/marked.sh finds "+marker+" only in a test function")
		}
		skip := skipCall.FindString(line)
		if skip == "" || strings.Contains(skip, libraryFault) || strings.Contains(all.long, "RUN="+function+"\n") {
			continue
		}
		named := submatches(`runs in make ([a-z-]+)`, skip)
		if len(named) == 0 || !slices.Contains(all.targets(), named[0]) {
			problems = append(problems, function+" skips without a tier: use scripts/testkit, or add it to scripts/testlong.txt")
		}
	}
	return problems
}

func TestEachTestHasATier(t *testing.T) {
	all := readTiers(t)
	walk(t, func(path string) {
		if strings.HasSuffix(path, "_test.go") && path != "scripts/repocheck/tiers_test.go" {
			assert.Empty(t, all.problemsOf(path, readText(t, path)), path)
		}
	})
}

func TestATestWithoutATierIsFound(t *testing.T) {
	all := readTiers(t)
	for _, source := range []string{
		"//go:build nightly\n",
		"//go:build poison\n",
		"func helper() {\ntestkit.Slowest(t)\n}",
		"func TestA() {\nt.Skip(\"set MUSTER_A\")\n}",
		"func TestA() {\nt.Skip(\"runs in make bench\")\n}",
	} {
		require.Len(t, all.problemsOf("ship/a_test.go", source), 1, source)
	}
}

func TestEachScenarioHasATier(t *testing.T) {
	all := readTiers(t)
	parts := submatches(`\{"([\w-]+)", \w+, (?:true|false)\}`, readText(t, "scripts/robust/main.go"))
	listed := strings.Join(slices.Compact(submatches(`make robust ONLY=(\S+)`, all.long)), ",")
	require.ElementsMatch(t, parts, strings.Split(listed, ","), "the parts of scripts/robust, and of scripts/testlong.txt")

	healing := submatches(`\{Name: "(\w+)"`, readText(t, "scripts/robust/scenarios/healscenarios.go"))
	require.ElementsMatch(t, healing, submatches(`SCENARIO=(\w+)`, all.long), "the scenarios of heal, and of scripts/testlong.txt")

	defined := submatches(`(\w+) += Scenario\{`, readText(t, "scripts/robust/fencing/scenarios.go"))
	require.NotEmpty(t, defined)
	require.Subset(t, submatches(`fencing\.(\w+)`, readText(t, "scripts/robust/parts.go")), defined)
}

func TestEachTargetThatTestsHasATier(t *testing.T) {
	all := readTiers(t)
	documented := submatches(`(?m)^([a-z0-9-]+):.*## `, all.makefile)
	checks := strings.Fields(submatches(`(?m)^check:(.*)##`, all.makefile)[0])
	others := []string{"help", "build", "packages", "image", "demo", "fix", "generate", "libraries", "bench", "clean"}
	require.Subset(t, slices.Concat(all.targets(), checks, others), documented, "add the target to scripts/testlong.txt")
	require.Subset(t, documented, all.targets())
}
