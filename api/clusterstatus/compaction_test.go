package clusterstatus

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestOnlyADamagedReplacementMakesCompactionAProblem(t *testing.T) {
	now, some := maxCompactionLag.Milliseconds()+1, &clusterpb.SomeBlocks{Count: 1, Example: "x"}
	for _, c := range []struct {
		report           *clusterpb.Compaction
		warning, problem string
	}{
		{&clusterpb.Compaction{Ready: true, PendingJobs: 9, DueMs: 1}, "^$", "^$"},
		{&clusterpb.Compaction{Ready: true, PendingJobs: 9}, "compaction on n1 is behind", "^$"},
		{&clusterpb.Compaction{Denied: "Access Denied"}, "Access Denied.*history=read", "^$"},
		{&clusterpb.Compaction{Failed: some}, "will be retried: x", "^$"},
		{&clusterpb.Compaction{Unerased: some}, "tenant x.*muster bucket erase", "^$"},
		{&clusterpb.Compaction{Kept: some}, "^$", "n1 keeps blocks"},
	} {
		var o Status
		report := &clusterpb.Report{Node: "n1", Catalogue: &clusterpb.CatalogueStatus{Compaction: c.report}}
		o.addCompaction([]*clusterpb.Health{{Report: report}}, now)
		require.Regexp(t, c.warning, strings.Join(o.Warnings, "\n"))
		require.Regexp(t, c.problem, strings.Join(o.Problems, "\n"))
	}
}
