package cause

import (
	"errors"
	"fmt"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/tsdb/budget"
)

func TestTheHeaderTellsNoCausesFromAnOlderNode(t *testing.T) {
	h := http.Header{}
	_, found := Read(h)
	require.False(t, found)

	Set{}.Write(h)
	causes, found := Read(h)
	require.True(t, found)
	require.Empty(t, causes)

	Set{NodesSilent, Incomplete, NodesSilent}.Write(h)
	require.Equal(t, "incomplete,nodes_silent", h.Get(Header))
	causes, _ = Read(h)
	require.Equal(t, Set{Incomplete, NodesSilent}, causes)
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
