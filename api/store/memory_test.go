package store

import (
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/muster-metrics/muster/proto/storepb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

func TestCallsAreChargedToTheMemoryOfTheNode(t *testing.T) {
	memory := budget.NewMemory(128<<20, func() (uint64, int64) { return 1, 0 })
	b := newTestServer(t, func(c *Config, _ *Data) { c.Memory = memory })
	key := b.AddTenant("a")
	for i := range 100 {
		// The stored tenant_id label must be renamed, so all series are buffered and sorted in
		// memory.
		b.write(key, at(labels.FromStrings("__name__", "up", "i", fmt.Sprint(i), "tenant_id", "x"), 1))
	}
	require.Len(t, b.mustSeries(everything()).series, 100)
	used, _ := memory.Used()
	require.Zero(t, used)

	fillMemory(t, memory)
	stream, err := b.store.Series(t.Context(), everything())
	require.NoError(t, err)
	_, err = stream.Recv()
	require.Equal(t, codes.ResourceExhausted, status.Code(err), "%v", err)
	require.Contains(t, err.Error(), "ask for a shorter range")
	_, err = b.store.LabelValues(t.Context(), &storepb.LabelValuesRequest{Label: "i", End: 100})
	require.Equal(t, codes.ResourceExhausted, status.Code(err), "%v", err)
	_, err = b.store.LabelNames(t.Context(), &storepb.LabelNamesRequest{End: 100})
	require.Equal(t, codes.ResourceExhausted, status.Code(err), "%v", err)
}

func TestMatchersAreBoundedInBytes(t *testing.T) {
	b := twoTenants(t)
	long := &storepb.LabelMatcher{Type: storepb.LabelMatcher_RE, Name: "i", Value: strings.Repeat("a|", budget.MaxExpression/2)}
	_, err := b.store.LabelNames(t.Context(), &storepb.LabelNamesRequest{End: 100, Matchers: []*storepb.LabelMatcher{long}})
	require.Equal(t, codes.InvalidArgument, status.Code(err), "%v", err)
}

// fillMemory uses up the read memory budget on behalf of other tenants.
func fillMemory(t *testing.T, m *budget.Memory) {
	for i := range 200 {
		a := m.Open(fmt.Sprint("other", i))
		t.Cleanup(a.Close)
		for a.Charge(64<<10) == nil {
		}
	}
}
