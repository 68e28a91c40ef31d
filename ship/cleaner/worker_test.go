package cleaner

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Only one member should mark blocks for deletion. Two members would do no harm, but would double
// the bucket requests.
func TestOneMemberWorksInTheBucket(t *testing.T) {
	of := func(name string, bucket bool, contact int64) *clusterpb.Health {
		return &clusterpb.Health{Report: &clusterpb.Report{Node: name, HasBucket: bucket}, LastContactMs: contact}
	}
	impaired := of("n2", true, 0)
	impaired.Impaired = &clusterpb.Impairment{}
	for name, c := range map[string]struct {
		healths []*clusterpb.Health
		worker  string
		none    bool
	}{
		"the leader": {[]*clusterpb.Health{of("n1", true, 0), of("n2", true, 0)}, "n2", false},
		"the first by name if the leader has no bucket": {[]*clusterpb.Health{of("n3", true, 0), of("n1", true, 0), of("n2", false, 0)}, "n1", false},
		"not an unresponsive member":                    {[]*clusterpb.Health{of("n1", true, -1), of("n2", false, 0), of("n3", true, 0)}, "n3", false},
		"no member has a bucket":                        {[]*clusterpb.Health{of("n1", false, 0), of("n2", false, 0)}, "", true},
		"an unresponsive member may have a bucket":      {[]*clusterpb.Health{of("n1", false, -1), of("n2", false, 0)}, "", false},
		"not an impaired leader":                        {[]*clusterpb.Health{impaired, of("n3", true, 0)}, "n3", false},
		"an impaired member if no other has a bucket":   {[]*clusterpb.Health{impaired, of("n3", false, 0)}, "n2", false},
		"no health reports":                             {nil, "", false},
	} {
		t.Run(name, func(t *testing.T) {
			worker, none := BucketWorker(c.healths, "n2")
			require.Equal(t, c.worker, worker)
			require.Equal(t, c.none, none)
		})
	}
}
