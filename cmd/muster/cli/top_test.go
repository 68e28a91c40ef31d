package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/api/usage"
)

func TestTopCutsNoNumberAtAnyWidth(t *testing.T) {
	over := teamA()
	over.ID, over.BucketBytes = "platform-observability", new(int64(1000<<20))
	over.Limits = []usage.Limit{{Limit: "active_series", Used: 154, Of: 100}}
	list := usage.List{Tenants: []usage.Tenant{over}, Total: 1}
	whole := strings.Fields(strings.Split(usageWithin(list, 1000), "\n")[1])
	for width := 30; width < 130; width++ {
		row := strings.Split(truncateLines(usageWithin(list, width), width, 5), "\n")[1]
		require.Contains(t, row, "154%", "%d columns", width)
		require.Subset(t, whole, strings.Fields(row)[1:], "%d columns", width)
	}
}
