package store

import (
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/storepb"
)

func TestLookupsFindLateSamplesBeforeTheHead(t *testing.T) {
	b := newTestServer(t)
	key := b.AddTenant("a")
	late := time.Now().Add(-20 * time.Hour).UnixMilli()
	b.write(key, at(labels.FromStrings("__name__", "up"), time.Now().UnixMilli()))
	b.write(key, at(labels.FromStrings("__name__", "m", "site", "edge"), late))

	names, err := b.store.LabelNames(t.Context(), &storepb.LabelNamesRequest{Start: late, End: late})
	require.NoError(t, err)
	require.Contains(t, names.Names, "site")
	values, err := b.store.LabelValues(t.Context(), &storepb.LabelValuesRequest{Start: late, End: late, Label: "site"})
	require.NoError(t, err)
	require.Equal(t, []string{"edge"}, values.Values)
}
