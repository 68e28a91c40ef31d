package ship

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/layout"
	"github.com/muster-metrics/muster/tsdb"
)

func TestAnImpairedNodeBuildsOnlyWindowsThatNoOtherOffers(t *testing.T) {
	w := layout.Window{Tenant: "a", MaxTime: 2}
	j := &job{Window: w, attempt: &attempt{due: true, awaited: map[string]candidate{}}}
	state := &sourceState{windows: map[layout.Window]*attempt{w: j.attempt}}
	s := &Shipper{cfg: Config{Node: "n1", BlockDuration: time.Hour}, states: map[tsdb.Key]*sourceState{w.Key(): state}}
	others := []candidate{{node: "n2", window: layout.Window{Tenant: "a", MaxTime: 1}}} // a shorter window ranks lower
	require.True(t, s.isBuilder(j, others))
	require.Len(t, s.Offer().Windows, 1)

	s.cfg.Impaired = func() bool { return true }
	require.False(t, s.isBuilder(j, others))
	require.True(t, s.isBuilder(j, nil))
	require.Empty(t, s.Offer().Windows)

	state.building = w
	require.Equal(t, []layout.Window{w}, s.Offer().Building)
}
