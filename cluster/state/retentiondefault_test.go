package state

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

// A shortened retention takes effect only after a delay. A tenant that switches to an already
// shortened default retention must get the full delay, not just what remains of the default's
// delay.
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
