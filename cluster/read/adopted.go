package read

import (
	"context"
	"errors"

	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/adopted"
)

// AdoptedStores provides access to this node's copies of the stores of departed nodes, that is, nodes
// that have left the cluster.
type AdoptedStores interface {
	// Answering returns the departed nodes' stores of which this node is assigned to keep a copy
	// and has a complete one.
	Answering() []adopted.SealedStore
	// ChunkQuerier reads one tenant of a store. The caller closes it.
	ChunkQuerier(store adopted.StoreID, key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error)
	Status(store adopted.StoreID, key tsdb.Key) tsdb.Status
	Stamps(store adopted.StoreID, key tsdb.Key, mint, maxt int64) []tsdb.Stamp
}

// withAdopted returns a querier that merges q with the stores of departed nodes. On failure it
// closes q. Chunks of the same series from different stores are concatenated, because the
// requesting node merges replicas anyway.
func (r *Reader) withAdopted(ctx context.Context, q storage.ChunkQuerier, keptStores []adopted.SealedStore, key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	if len(keptStores) == 0 {
		return q, nil
	}
	all, hidden := []storage.ChunkQuerier{q}, DeletionsOf(r.state(), key)
	if ctx.Value(withPending{}) != nil {
		hidden = hidden.Final()
	}
	for _, store := range keptStores {
		kept, err := r.kept.ChunkQuerier(store.Store, key, mint, maxt)
		if err != nil {
			for _, open := range all {
				err = errors.Join(err, open.Close())
			}
			return nil, err
		}
		all = append(all, hidden.Querier(kept, mint, maxt))
	}
	return storage.NewMergeChunkQuerier(all, nil, storage.NewConcatenatingChunkSeriesMerger()), nil
}
