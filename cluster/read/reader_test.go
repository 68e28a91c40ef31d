package read

import (
	"testing"

	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/peerpb"
	"github.com/muster-metrics/muster/tsdb"
)

// copyingData is a store that finishes copying right after a read has opened the tenant.
type copyingData struct {
	slowStore
	finished bool
}

func (d *copyingData) ChunkQuerier(key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	defer func() { d.finished = true }()
	return d.slowStore.ChunkQuerier(key, mint, maxt)
}

func TestABackfillThatEndsDuringAReadDoesNotCountForIt(t *testing.T) {
	data := &copyingData{}
	r := NewReader([16]byte{1}, state.EmptyState, data, nil)
	r.ReportWatermarks(func(tsdb.Key) []*peerpb.TenantWatermark {
		if !data.finished {
			return nil
		}
		return []*peerpb.TenantWatermark{{Revision: 7}}
	})
	for want := range 2 {
		answer, err := r.LabelNames(t.Context(), &peerpb.LabelsRequest{Tenant: "a"})
		require.NoError(t, err)
		require.Len(t, answer.GetProvenance().GetStores()[0].GetWatermarks(), want)
	}
}
