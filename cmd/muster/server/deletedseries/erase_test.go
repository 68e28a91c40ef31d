package deletedseries

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestAReportEndsBeforeTheFirstDeletionThatItCannotList(t *testing.T) {
	var all []*clusterpb.UnfinishedErasure
	for from := uint64(100); from > 0; from-- {
		all = append(all, &clusterpb.UnfinishedErasure{From: from})
	}
	report := progressOf(200, all)
	require.Len(t, report.GetUnfinished(), maxUnfinished)
	require.EqualValues(t, maxUnfinished, report.GetThrough())
}
