package adopted

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
)

func (s *Stores) registerMetrics() {
	gauge := func(name, help string, count func(*store) int) {
		promauto.With(s.cfg.Reg).NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 { return s.sum(count) })
	}
	gauge("muster_tsdb_adopted_stores", "Stores of departed nodes whose blocks are all kept on this node.", func(s *store) int {
		if s.seal == nil {
			return 0
		}
		return 1
	})
	gauge("muster_tsdb_adopted_blocks", "Blocks kept for departed nodes.", (*store).readable)
	gauge("muster_tsdb_adopted_unreadable_blocks", "Unreadable blocks kept for departed nodes. Queries of their time range are incomplete.", (*store).unreadable)
}

func (s *Stores) sum(count func(*store) int) float64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	n := 0
	for _, store := range s.stores {
		n += count(store)
	}
	return float64(n)
}

func (s *store) readable() (n int) {
	for _, blocks := range s.blocks {
		n += len(blocks)
	}
	return n
}

func (s *store) unreadable() (n int) {
	if s.seal == nil {
		return 0
	}
	for _, t := range s.seal.Tenants {
		for _, b := range t.Blocks {
			if !s.has(t.key(), b.ULID) {
				n++
			}
		}
	}
	return n
}
