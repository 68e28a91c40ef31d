package repocheck

import (
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// shipJobs maps each job in the bucket to the other jobs that it may import.
var shipJobs = map[string][]string{
	"ship/layout":   {},
	"ship":          {"ship/layout"},
	"ship/listing":  {"ship/layout", "ship"},
	"ship/importer": {"ship/layout"},
	"ship/verify":   {"ship/layout"},
	"ship/rewrite":  {"ship/layout", "ship", "ship/listing", "ship/importer"},
}

// maxShipPackageLines is the size, without tests, above which a package of ship has more than one job.
const maxShipPackageLines = 4000

// shipFixtures is the directory of the packages that only tests may import.
const shipFixtures = "ship/shiptest"

func isTestCode(file string) bool {
	return strings.HasSuffix(file, "_test.go") || strings.HasPrefix(file, shipFixtures+"/")
}

// walkProduct calls f for each Go file that is not test code.
func walkProduct(t *testing.T, f func(file string)) {
	t.Chdir(root)
	walk(t, func(file string) {
		file = filepath.ToSlash(file)
		if strings.HasSuffix(file, ".go") && !isTestCode(file) {
			f(file)
		}
	})
}

func TestTheJobsOfShipImportOnlyEarlierJobs(t *testing.T) {
	seen := map[string]bool{}
	walkProduct(t, func(file string) {
		allowed, isJob := shipJobs[path.Dir(file)]
		seen[path.Dir(file)] = true
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ImportsOnly)
		require.NoError(t, err)
		for _, spec := range f.Imports {
			name, _ := strconv.Unquote(spec.Path.Value)
			ours := strings.TrimPrefix(name, module+"/")
			if strings.HasPrefix(ours, shipFixtures) {
				t.Errorf("%s imports %s, which is only for tests", file, ours)
			}
			_, importsJob := shipJobs[ours]
			if isJob && importsJob && !slices.Contains(allowed, ours) {
				t.Errorf("%s imports %s, but of the jobs in ship it may import only %v", file, ours, allowed)
			}
		}
	})
	for job := range shipJobs {
		assert.True(t, seen[job], "found no files in %s", job)
	}
}

func TestThePackagesOfShipStaySmall(t *testing.T) {
	lines := map[string]int{}
	walkProduct(t, func(file string) {
		if strings.HasPrefix(file, "ship/") {
			lines[path.Dir(file)] += strings.Count(readText(t, file), "\n")
		}
	})
	require.NotEmpty(t, lines)
	for pkg, n := range lines {
		assert.LessOrEqual(t, n, maxShipPackageLines, "%s has too many lines: divide it by job", pkg)
	}
}
