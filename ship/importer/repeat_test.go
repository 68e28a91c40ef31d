package importer

import (
	"io"
	"testing"

	"github.com/prometheus/prometheus/storage"
	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ship/shiptest"
)

func TestSamplesThatAreNoLongerInTheFutureAreImported(t *testing.T) {
	b, first := newUndoBed(t), foreignBlock(t)
	later := first
	require.True(t, first.Limit(0, 12))
	require.NoError(t, b.send(1, first))
	require.True(t, later.Limit(0, 17))
	require.False(t, b.has(later), "the samples from 13 to 17 were never imported")
}

// onlyWith thins like a pair's import into a tenant that has all other series.
type onlyWith struct {
	storage.ChunkSeriesSet
	name string
}

func (s onlyWith) Apply(set storage.ChunkSeriesSet) storage.ChunkSeriesSet {
	return onlyWith{set, s.name}
}

// Digest keeps the keys, as a deletion does.
func (onlyWith) Digest() uint64 { return 0 }

func (s onlyWith) Next() bool {
	for s.ChunkSeriesSet.Next() {
		if s.At().Labels().Has(s.name) {
			return true
		}
	}
	return false
}

func TestALostPartIsSentAgainIfItIsNowTheLastPart(t *testing.T) {
	for _, name := range []string{"tenant_id", "exported_tenant_id"} {
		b, x := newUndoBed(t), foreignBlock(t)
		require.NoError(t, b.send(1, x))
		b.Erase(shiptest.DeletionOf(1, name, "x", 0, shiptest.Hour))
		present, err := b.importer.Present(t.Context(), b.List().Catalogue(), "a")
		require.NoError(t, err)
		x.Present = present
		x.Thin = onlyWith{name: name}
		sent, err := x.Send(t.Context(), func(io.Reader) error { return nil })
		require.NoError(t, err)
		require.EqualValues(t, 10, sent, name)
	}
}
