package adopted

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/prometheus/prometheus/storage"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// SealedStore is a store all of whose blocks are here. Custody is the revision at which
// this node was named to keep them.
type SealedStore struct {
	Store   StoreID
	Custody uint64
}

// ChunkQuerier reads what a sealed store has of the key in [mint, maxt], in milliseconds,
// both ends included. The caller closes it. Of a store that is not sealed it reads nothing.
func (s *Stores) ChunkQuerier(id StoreID, key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	q, err := s.cfg.Blocks.ChunkQuerier(s.within(id, key, mint, maxt), mint, maxt, blockOwner{s, id, key})
	if err != nil {
		return nil, fmt.Errorf("query adopted blocks: %w", err)
	}
	return q, nil
}

// within lists the blocks of a sealed store's key with samples in [mint, maxt].
func (s *Stores) within(id StoreID, key tsdb.Key, mint, maxt int64) (found []blockdir.Block) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	of := s.stores[id]
	if of == nil || of.seal == nil {
		return nil
	}
	for _, b := range of.blocks[key] {
		if b.MinTime <= maxt && mint < b.MaxTime {
			found = append(found, b)
		}
	}
	return found
}

// Status of a key of a store. A block that the seal names and that cannot be read is a gap;
// a store that is not sealed counts as not replayed.
func (s *Stores) Status(id StoreID, key tsdb.Key) tsdb.Status {
	s.mu.RLock()
	defer s.mu.RUnlock()
	of := s.stores[id]
	if of == nil || of.seal == nil {
		return tsdb.Status{MinTime: math.MinInt64}
	}
	out := tsdb.Status{Replayed: true, MinTime: math.MaxInt64}
	sealed := of.seal.of(key)
	out.Gaps = slices.Clone(sealed.Gaps)
	for _, g := range of.seal.Fetching {
		out.Gaps = tsdb.AddGap(out.Gaps, g)
	}
	for _, b := range sealed.Blocks {
		if !of.has(key, b.ULID) {
			out.Gaps = tsdb.AddGap(out.Gaps, tsdb.Interval{Mint: b.Mint, Maxt: b.Maxt})
		}
		out.MinTime = min(out.MinTime, b.Mint)
	}
	return out
}

// Lossy says whether some keys of a store may lack samples that are newer than LacksBefore says.
func (s *Stores) Lossy(id StoreID, counts func(tsdb.Key) bool) bool {
	seal := s.Sealed(id)
	if seal == nil {
		return false
	}
	open := func(g tsdb.Interval) bool { return g.Mint > 0 && !g.Fetched }
	return slices.ContainsFunc(seal.Fetching, open) || slices.ContainsFunc(seal.Tenants, func(t SealedTenant) bool {
		return counts(t.key()) && slices.ContainsFunc(s.Status(id, t.key()).Gaps, open)
	})
}

// Blocks lists the key's blocks that can be read, by ULID.
func (s *Stores) Blocks(id StoreID, key tsdb.Key) []blockdir.Block {
	s.mu.RLock()
	defer s.mu.RUnlock()
	of := s.stores[id]
	if of == nil {
		return nil
	}
	return slices.SortedFunc(maps.Values(of.blocks[key]), func(a, b blockdir.Block) int { return a.ULID.Compare(b.ULID) })
}
