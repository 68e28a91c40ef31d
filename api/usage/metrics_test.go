package usage

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAMemberWithoutPackedBlocksAddsItsPlainBytesToTheDisk(t *testing.T) {
	var report Metrics
	sums := map[string]*metricSum{}
	for _, body := range []string{
		`{"Sizes":{"Metrics":[{"Name":"up","Bytes":100,"PackedBytes":20}],"EndMs":7200000}}`,
		`{"Sizes":{"Metrics":[{"Name":"up","Bytes":50}],"EndMs":7200000}}`, // as from release 0.9.0
	} {
		var answer metricsAnswer
		require.NoError(t, json.Unmarshal([]byte(body), &answer))
		report.addSizes(sums, answer.Sizes)
	}
	m := sums["up"].metric(nil)
	require.Equal(t, []int64{12 * 70, 12 * 150, 12 * 150}, []int64{m.DiskBytesPerDay, m.BucketBytesPerDay, m.BytesPerDay})
}
