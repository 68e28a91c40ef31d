package repocheck

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The documentation page on upgrading the Prometheus dependency must name only files and tests that
// exist, and must name the same module version as go.mod.
func TestFilesAndTestsOfThePrometheusPageExist(t *testing.T) {
	t.Chdir(root)
	read := func(path string) string {
		text, err := os.ReadFile(path)
		require.NoError(t, err)
		return string(text)
	}
	declared, declaration := map[string]bool{}, regexp.MustCompile(`(?m)^func (Test\w+)\(`)
	walk(t, func(path string) {
		if strings.HasSuffix(path, "_test.go") {
			for _, m := range declaration.FindAllStringSubmatch(read(path), -1) {
				declared[m[1]] = true
			}
		}
	})

	page := read("UPGRADE-PROMETHEUS.md")
	tests := regexp.MustCompile("`(Test\\w+)`").FindAllStringSubmatch(page, -1)
	require.NotEmpty(t, tests)
	for _, m := range tests {
		require.True(t, declared[m[1]], "the page names %s, which does not exist", m[1])
	}
	for _, m := range regexp.MustCompile("`([\\w/]+\\.go)`").FindAllStringSubmatch(page, -1) {
		require.FileExists(t, m[1])
	}
	version := regexp.MustCompile(`github\.com/prometheus/prometheus (v\S+)`).FindStringSubmatch(read("go.mod"))
	require.Len(t, version, 2)
	require.Contains(t, page, version[1], "follow the steps of the page, and update the version in it")
}
