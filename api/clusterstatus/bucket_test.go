package clusterstatus

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestANodeWithAnotherBucketIsNamed(t *testing.T) {
	testkit.Long(t)
	testkit.Bubble(t, func(t *testing.T) {
		view := healthyView(t)
		well := view.healths[0]
		for ids, want := range map[string]string{"A,A,A": "", "A,,A": "", "B,A,B": "n2", "B,,A": "n1"} {
			view.healths = nil
			for i, id := range strings.Split(ids, ",") {
				h := proto.CloneOf(well)
				h.Report.Node, h.Report.HasBucket, h.Report.BucketId = []string{"n1", "n2", "n3"}[i], true, id
				view.healths = append(view.healths, h)
			}
			warnings := strings.Join(statusOf(view.st, view.healths, "n1", nil, state.PlanSlots, time.Now()).Warnings, "\n")
			require.Equal(t, want == "", view.resultOf("bucket").OK, ids)
			if want == "" {
				require.NotContains(t, warnings, "bucket", ids)
			} else {
				require.Contains(t, warnings, want+" uploads to a different bucket", ids)
			}
		}
	})
}

func TestABucketIsMissingOnlyIfNoMemberReportsOne(t *testing.T) {
	without := &clusterpb.Health{Report: &clusterpb.Report{}}
	require.True(t, LacksBucket([]*clusterpb.Health{without}))
	require.False(t, LacksBucket([]*clusterpb.Health{without, {LastContactMs: 1e6, Report: &clusterpb.Report{HasBucket: true}}}))
	require.False(t, LacksBucket([]*clusterpb.Health{{LastContactMs: -1}}))
}
