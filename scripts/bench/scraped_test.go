package main

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAServerWithOtherSamplesFailsTheComparison(t *testing.T) {
	costs := []scrapedCost{
		{name: "a", cores: 0.05, anon: 3 << 20, file: 2 << 20, disk: 7 << 20, samples: 900},
		{name: "b", samples: 900},
	}
	var out strings.Builder
	require.NoError(t, reportScraped(&out, costs, 4000, 900))
	require.Regexp(t, `\na +0.050 +12.5 +3 MiB +2 MiB +7 MiB +900\n`, out.String())

	costs[1].samples--
	require.EqualError(t, reportScraped(io.Discard, costs, 4000, 900), "b: Prometheus has 900 samples, but queries count 899")
	require.ErrorContains(t, reportScraped(io.Discard, []scrapedCost{{name: "a"}}, 4000, 0), "no samples")
}

func TestATargetHasItsSamplesAndThoseOfTheScrape(t *testing.T) {
	require.Equal(t, 7, seriesPerTarget([]byte("# HELP a text\n# TYPE a gauge\na{b=\"#\"} 1\n\nc 2")))
}
