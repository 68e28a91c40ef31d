package main

import (
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// TestMain lets the test binary act as the wrapper of `go test -exec`.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && strings.HasPrefix(os.Args[1], execFlag) {
		main()
	}
	m.Run()
}

const recordDir = "build/record"

var (
	firstStage  = []string{"-vet=off", "--record=" + recordDir, "-short"}
	secondFlags = []string{"-vet=off", "-count=1", "-tags", "integration", "-skip", "TestExcluded"}
	secondStage = append([]string{"--complete=" + recordDir}, secondFlags...)
)

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
}

// enterModule makes a Git repository with the files of testdata/module.txt the working directory.
func enterModule(t *testing.T) {
	t.Helper()
	testkit.Long(t)
	archive, err := os.ReadFile("testdata/module.txt")
	require.NoError(t, err)
	t.Chdir(t.TempDir())
	header := regexp.MustCompile(`(?m)^-- (\S+) --\n`)
	texts := header.Split(string(archive), -1)[1:]
	for i, match := range header.FindAllStringSubmatch(string(archive), -1) {
		writeFile(t, match[1], texts[i])
	}
	_, err = output(testkit.Program(t, "git"), "init")
	require.NoError(t, err)
}

func runStage(stage []string, pattern string) (string, error) {
	var out strings.Builder
	err := run(append(slices.Clone(stage), pattern), &out)
	return out.String(), err
}

// recorded returns the tests and subtests of a file of the record that have a result, as PACKAGE.TEST.
func recorded(t *testing.T, file, result string) (names []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(recordDir, file))
	require.NoError(t, err)
	for _, match := range regexp.MustCompile(`(?m)^`+result+`\texample.com/m/(\S+)\t(\S+)$`).FindAllStringSubmatch(string(text), -1) {
		names = append(names, match[1]+"."+match[2])
	}
	return names
}

func TestBothStagesTogetherPassTheSameTestsAsAFullRun(t *testing.T) {
	enterModule(t)
	_, err := runStage(firstStage, "./...")
	require.NoError(t, err)
	out, err := runStage(secondStage, "./...")
	require.NoError(t, err, out)
	require.Contains(t, out, "all 23 tests are accounted for: 15 in this stage, 7 passed in full in the first stage, 1 excluded by -skip")
	require.NotContains(t, out, "example.com/m/fast", "a package without remaining tests is not linked")

	left := []string{
		"fast.TestShort", "mixed.Example_same", "mixed.FuzzSame", "mixed.TestSame", "mixed.TestSameOutside", "mixed.TestSameProduct", "mixed.TestSameStory",
	}
	require.Equal(t, left, recorded(t, secondResultsFile, leftOut))
	require.Equal(t, []string{"mixed.TestExcluded"}, recorded(t, secondResultsFile, excluded))

	full, err := goTest(append(slices.Clone(secondFlags), "./..."), io.Discard)
	require.NoError(t, err)
	require.NoError(t, full.save(filepath.Join(recordDir, "full.tsv")))
	once := append(left, "mixed.FuzzSame/seed#0", "mixed.TestSame/sub")
	require.Subset(t, recorded(t, firstResultsFile, passed), once)
	require.ElementsMatch(t, recorded(t, "full.tsv", passed), append(recorded(t, secondResultsFile, passed), once...))
}

func TestAStaleRecordLeavesNothingOut(t *testing.T) {
	for name, change := range map[string]func(t *testing.T){
		"a changed file": func(t *testing.T) { writeFile(t, "mixed/mixed.go", "package mixed\n") },
		"a new file":     func(t *testing.T) { writeFile(t, "fast/testdata/input", "") },
		"a removed file": func(t *testing.T) { require.NoError(t, os.Remove("mixed/mixed.go")) },
		"an interrupted stage": func(t *testing.T) {
			require.NoError(t, os.Remove(filepath.Join(recordDir, fingerprintFile)))
		},
		"a damaged record": func(t *testing.T) { writeFile(t, filepath.Join(recordDir, firstResultsFile), "pass\n") },
	} {
		t.Run(name, func(t *testing.T) {
			enterModule(t)
			_, err := runStage(firstStage, "./fast")
			require.NoError(t, err)
			_, err = loadRecord(recordDir)
			require.NoError(t, err)
			change(t)
			out, err := runStage(secondStage, "./fast")
			require.NoError(t, err, out)
			require.Contains(t, out, "all tests run, because")
			require.Equal(t, []string{"fast.TestShort"}, recorded(t, secondResultsFile, passed))
		})
	}
}

func TestAFailedFirstStageIsRecordedAndRepeated(t *testing.T) {
	enterModule(t)
	writeFile(t, "fast/fails_test.go", "package fast\nimport \"testing\"\nfunc TestFails(t *testing.T) { t.Fail() }\n")
	_, err := runStage(firstStage, "./fast")
	require.Error(t, err)
	require.Equal(t, []string{"fast.TestFails"}, recorded(t, firstResultsFile, failed))
	_, err = runStage(secondStage, "./fast")
	require.Error(t, err)
	require.Equal(t, []string{"fast.TestFails"}, recorded(t, secondResultsFile, failed))
}

func TestATestThatRunsInNeitherStageFailsTheSecond(t *testing.T) {
	enterModule(t)
	writeFile(t, "fast/main_test.go", "package fast\nimport \"testing\"\nfunc TestMain(*testing.M) {}\n")
	_, err := runStage(firstStage, "./fast")
	require.NoError(t, err)
	_, err = runStage(secondStage, "./fast")
	require.ErrorContains(t, err, "neither stage:\nexample.com/m/fast TestShort")
}

func TestOnlyATestThatPassedWithItsSubtestsAndItsPackageCountsAsRun(t *testing.T) {
	all, err := report(strings.NewReader(`
		{"Action":"pass","Package":"a","Test":"Full/sub"} {"Action":"pass","Package":"a","Test":"Full"}
		{"Action":"skip","Package":"a","Test":"Skipped"}
		{"Action":"skip","Package":"a","Test":"Partly/a/b"} {"Action":"pass","Package":"a","Test":"Partly/a"} {"Action":"pass","Package":"a","Test":"Partly"}
		{"Action":"skip","Package":"a","Test":"Twice"} {"Action":"run","Package":"a","Test":"Twice"} {"Action":"pass","Package":"a","Test":"Twice"}
		{"Action":"run","Package":"a","Test":"Unfinished"} {"Action":"pass","Package":"a"}
		{"Action":"pass","Package":"leaks","Test":"Full"} {"Action":"fail","Package":"leaks"}
		{"Action":"pass","Package":"killed","Test":"Full"}`), io.Discard)
	require.NoError(t, err)
	require.Equal(t, []testID{{"a", "Full"}}, slices.Collect(maps.Keys(all.passedInFull())))
}
