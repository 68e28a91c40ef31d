package store

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/proto/splitmeta"
	"github.com/muster-metrics/muster/tsdb"
)

func TestAQuerierOfOneTenantGetsOnlyTheMetadataOfMetricsWrittenToIt(t *testing.T) {
	from := splitmeta.Sender{Tenant: "a", Token: "t"}
	record := func(kind splitmeta.Kind, name string) string { return string(from.AppendPrefix(nil, kind)) + name }
	known := []tsdb.Metadata{
		{Family: "own"},
		{Family: record(splitmeta.Described, "wait"), Type: "histogram"},
		{Family: record(splitmeta.Described, "other")},
		{Family: record(splitmeta.Written, "wait_bucket")},
	}
	all := []tsdb.Metadata{{Family: "own"}, {Family: "wait", Type: "histogram"}, {Family: "other"}}
	require.Equal(t, all, withoutRecords(known, false))
	require.Equal(t, all[:2], withoutRecords(known, true))
}
