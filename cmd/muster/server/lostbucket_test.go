package server

import (
	"testing"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/stretchr/testify/require"
	"github.com/thanos-io/objstore"

	"github.com/muster-metrics/muster/ship"
	"github.com/muster-metrics/muster/ship/copies"
	"github.com/muster-metrics/muster/tsdb"
)

func TestALeavingNodeDoesNotRelyOnALostBucket(t *testing.T) {
	ledger, err := ship.OpenLedger(t.TempDir())
	require.NoError(t, err)
	defer ledger.Close()
	objects := objstore.NewInMemBucket()
	bucket := ship.Monitor(objects, probePrefix+"n1")
	blocks := copies.New(ledger, bucket, nil, fakeNode{shipper: ship.New(ship.Config{Bucket: bucket, Monitor: bucket, Ledger: ledger})}, fakeNode{})
	require.NoError(t, bucket.Probe(t.Context()))
	key, id := tsdb.Key{Tenant: "a", Incarnation: 1}, ulid.Make()
	require.NoError(t, ledger.Record(ship.Entry{Tenant: key.Tenant, Incarnation: key.Incarnation, Block: id, Uploaded: time.Now()}))
	require.True(t, blocks.HasCopy(key, id))

	for name := range objects.Objects() {
		require.NoError(t, objects.Delete(t.Context(), name))
	}
	require.Error(t, bucket.Probe(t.Context()))
	require.False(t, blocks.HasCopy(key, id))
}
