package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// The default retention's delay started before the tenant switched to the default, so the tenant
// needs a full delay of its own.
func TestATenantThatReturnsToAShortenedDefaultGetsAWholeDelay(t *testing.T) {
	h := newRetentionCluster(t)
	own := retain("own", 15*Day)
	own.Now = true
	h.do(own)
	h.do(retainByDefault(hour))
	h.pass(23 * hour)
	h.do(&clusterpb.PutTenant{Id: "own"})
	h.pass(2 * hour)
	require.Equal(t, 15*Day, h.retention("own"), "two hours after the change, with a deletion delay of a day")
}
