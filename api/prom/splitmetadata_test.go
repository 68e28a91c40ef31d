package prom

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMetadataIsMatchedToSeriesByTheSuffixesOfItsType(t *testing.T) {
	stored := families{
		"jobs": {{Type: "histogram"}}, "jobs_count": {{Type: "gauge"}}, "orders": {{Type: "counter"}, {Type: "gauge"}},
		"pause": {{Type: "summary"}}, "queue": {{Type: "gauge"}}, "sent_total": {{Type: "counter"}}, "build": {{Type: "info"}},
	}
	for names, want := range map[string][]string{
		"jobs":                            {"histogram jobs"},
		"jobs_bucket jobs_count jobs_sum": {"histogram jobs"},
		"jobs_count":                      {"gauge jobs_count"},
		"orders_total":                    {"counter orders"},
		"pause_count pause_sum":           {"summary pause"},
		"build_info sent_total":           {"info build", "counter sent_total"},
		"pause_bucket queue_total sent":   nil,
	} {
		found, undescribed := stored.describing(strings.Fields(names))
		var got []string
		for family, list := range found {
			for _, d := range list {
				got = append(got, d.Type+" "+family)
			}
		}
		require.ElementsMatch(t, want, got, names)
		require.Equal(t, want == nil, len(undescribed) > 0, names)
	}
}
