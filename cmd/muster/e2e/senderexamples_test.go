package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestExamplesOfPrometheusRetryAfter429 checks that the remote_write examples in the manual and in
// command output enable retries after a 429. By default, Prometheus drops those samples.
func TestExamplesOfPrometheusRetryAfter429(t *testing.T) {
	t.Parallel()
	var files []string
	for _, pattern := range []string{"../../../README.md", "../../../docs/*.md", "../../../docs/*/*.md", "../../../docs/*/*.yml", "testdata/*.golden"} {
		found, err := filepath.Glob(pattern)
		require.NoError(t, err)
		files = slices.Concat(files, found)
	}
	// A remote_write entry is the line with the URL and the indented lines that follow it, up to
	// the next entry.
	entry, checked := regexp.MustCompile(`(?m)- url: .*/api/v1/receive.*\n(?:(?:2>)?    +[^ -].*\n)*`), 0
	for _, file := range files {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		for _, one := range entry.FindAllString(string(text), -1) {
			if !strings.Contains(one, "//thanos-receive:") {
				require.Contains(t, one, "queue_config: {retry_on_http_429: true}", file)
				checked++
			}
		}
	}
	require.Greater(t, checked, 4)
}
