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

// SealedStore identifies a departed node's store whose blocks are all on this node. Custody is the
// control state revision at which this node became responsible for them.
type SealedStore struct {
	Store   StoreID
	Custody uint64
}

// ChunkQuerier returns a querier over a tenant's blocks in a departed node's store, for the
// inclusive range [mint, maxt] in milliseconds. The caller must close it. The querier is empty if
// the store was not completely transferred to this node.
func (s *Stores) ChunkQuerier(id StoreID, key tsdb.Key, mint, maxt int64) (storage.ChunkQuerier, error) {
	s.opening.RLock()
	defer s.opening.RUnlock()
	q, err := s.cfg.Blocks.ChunkQuerier(s.within(id, key, mint, maxt), mint, maxt, blockOwner{s, id, key})
	if err != nil {
		return nil, fmt.Errorf("query adopted blocks: %w", err)
	}
	return q, nil
}

// Stamps returns the stamps of the blocks that ChunkQuerier would read.
func (s *Stores) Stamps(id StoreID, key tsdb.Key, mint, maxt int64) (stamps []tsdb.Stamp) {
	for _, b := range s.within(id, key, mint, maxt) {
		stamps = append(stamps, tsdb.BlockStamp(b.ULID, b.MinTime, b.MaxTime))
	}
	return stamps
}

// within returns the tenant's blocks that overlap [mint, maxt] in a completely
// transferred store.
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

// Status returns the status of a tenant in a departed node's store. The time range of a block that
// seal.json lists but that cannot be read is reported as missing samples. A store without seal.json
// is reported as not replayed.
func (s *Stores) Status(id StoreID, key tsdb.Key) tsdb.Status {
	s.mu.RLock()
	defer s.mu.RUnlock()
	of := s.stores[id]
	if of == nil || of.seal == nil {
		return tsdb.Status{MinTime: math.MinInt64}
	}
	out := tsdb.Status{Replayed: true, MinTime: math.MaxInt64}
	sealed := of.seal.of(key)
	out.Gaps = of.gapsOf(sealed)
	for _, g := range of.seal.Fetching {
		out.Gaps = tsdb.AddGap(out.Gaps, g)
	}
	for _, b := range sealed.Blocks {
		out.MinTime = min(out.MinTime, b.Mint)
	}
	return out
}

// Gaps returns the time ranges in which a completely transferred store is missing samples: the
// ranges that apply to all tenants, and each tenant's own ranges.
func (s *Stores) Gaps(id StoreID) (all []tsdb.Gap, own map[tsdb.Key][]tsdb.Gap) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	of := s.stores[id]
	if of == nil || of.seal == nil {
		return nil, nil
	}
	own = map[tsdb.Key][]tsdb.Gap{}
	for _, t := range of.seal.Tenants {
		if gaps := of.gapsOf(t); len(gaps) > 0 {
			own[t.key()] = gaps
		}
	}
	return of.seal.Fetching, own
}

// gapsOf returns the time ranges in which a tenant is missing samples: the ranges recorded in
// seal.json, plus the ranges of its unreadable blocks.
func (s *store) gapsOf(t SealedTenant) []tsdb.Gap {
	gaps := slices.Clone(t.Gaps)
	for _, b := range t.Blocks {
		if !s.has(t.key(), b.ULID) {
			gaps = tsdb.AddGap(gaps, tsdb.Gap{Mint: b.Mint, Maxt: b.Maxt})
		}
	}
	return gaps
}

// Blocks returns the tenant's readable blocks in a store, sorted by ULID.
func (s *Stores) Blocks(id StoreID, key tsdb.Key) []blockdir.Block {
	s.mu.RLock()
	defer s.mu.RUnlock()
	of := s.stores[id]
	if of == nil {
		return nil
	}
	return slices.SortedFunc(maps.Values(of.blocks[key]), func(a, b blockdir.Block) int { return a.ULID.Compare(b.ULID) })
}
