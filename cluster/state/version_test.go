package state

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/clusterpb"
)

func TestVersionsAreNamed(t *testing.T) {
	if v := ReportedVersions(0, 0); v != (Versions{1, 1}) || v.String() != "1" || !v.Supports(1) || v.Supports(2) {
		t.Errorf("one who names none speaks %v", v)
	}
	if v := ReportedVersions(2, 4); v.String() != "2 to 4" || v.Supports(1) || !v.Supports(4) || v.Supports(5) {
		t.Errorf("2 to 4 is %v", v)
	}
	if !EmptyState().Supports(Feature(1)) || EmptyState().Supports(Feature(2)) {
		t.Error("a cluster begins with version 1")
	}
}

func TestTheClusterVersionNeverFalls(t *testing.T) {
	h := newCluster(t, 1, 1)
	h.do(&clusterpb.RaiseVersion{Version: 3})
	if !h.state.Supports(Feature(3)) || h.state.Supports(Feature(4)) {
		t.Errorf("version %d", h.state.Version())
	}
	for _, v := range []uint32{0, 2, 3} {
		if res := h.apply(&clusterpb.RaiseVersion{Version: v}); res.Refusal == nil || h.state.Version() != 3 {
			t.Errorf("raised to %d: %v, version %d", v, res.Refusal, h.state.Version())
		}
	}
	// A CheckState command changes only the revision.
	sum := h.state.objectsHash
	if res := h.apply(&clusterpb.CheckState{}); res.Refusal != nil || !res.Check || h.state.objectsHash != sum {
		t.Errorf("check: %+v", res)
	}
}

// A later release may reword events and refusals, and must still agree with this one.
func TestTextsLeaveTheHashAtVersion11(t *testing.T) {
	for _, version := range []uint32{ServedVersion, uint32(featureUnhashedTexts)} {
		hashWith := func(event, refusal string) uint64 {
			h := newCluster(t, 1, 1)
			h.do(&clusterpb.RaiseVersion{Version: version})
			e := &edit{next: *h.state, rev: h.rev + 1, timeMs: h.now, cmd: &clusterpb.Command{RequestId: make([]byte, RequestIDLen)}}
			e.setEvent(event, "n1", event)
			e.recordEvent()
			e.rememberRequest(0, Invalid("field", "%s", refusal))
			var snapshot bytes.Buffer
			_, err := e.next.WriteTo(&snapshot)
			require.NoError(t, err)
			restored, err := ReadState(&snapshot)
			require.NoError(t, err)
			require.Equal(t, e.next.Hash(), restored.Hash())
			return e.next.Hash()
		}
		require.Equal(t, version > ServedVersion, hashWith("old", "old") == hashWith("new", "old"))
		require.Equal(t, version > ServedVersion, hashWith("old", "old") == hashWith("old", "new"))
	}
}
