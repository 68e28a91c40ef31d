package bucketwatch

import (
	"testing"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/catalogue"
)

func TestACopysBlockMayBeRemovedOnlyWhileAllItsInputsExist(t *testing.T) {
	blocks := []catalogue.Block{{ID: ulid.ULID{1}, Digest: 3, Author: 2}, {ID: ulid.ULID{2}, Digest: 1}, {ID: ulid.ULID{3}, Digest: 2}}
	for inputs, want := range []int64{0, 0, 1} {
		s := summary{BucketSummary: &clusterpb.BucketSummary{}}
		s.addFaults(state.EmptyState(), catalogue.New(catalogue.Header{Instance: 1}, blocks[:inputs+1]))
		require.Equal(t, want, s.GetWrittenByCopy().GetCount())
	}
}
