package cause

import (
	"errors"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/budget"
)

func TestTheHeaderCarriesEachCauseOnce(t *testing.T) {
	h := http.Header{}
	require.Empty(t, Read(h))

	Set{}.Write(h)
	require.Equal(t, "none", h.Get(Header))
	require.Empty(t, Read(h))

	Set{NodesSilent, Incomplete, NodesSilent}.Write(h)
	require.Equal(t, "incomplete,nodes_silent", h.Get(Header))
	require.Equal(t, Set{Incomplete, NodesSilent}, Read(h))
}

func TestCausesSurviveWrapping(t *testing.T) {
	for want, err := range map[Code]error{
		Incomplete:  Wrap(errors.New("any text"), Incomplete),
		QueryMemory: budget.ErrMemory,
		MemoryBusy:  budget.ErrBusy,
		Other:       errors.New(budget.ErrMemory.Error()),
	} {
		require.Equal(t, Set{want}, Of(fmt.Errorf("expand series: %w", err)))
	}
}
