package server

import (
	"math"
	"time"

	"github.com/prometheus/procfs"

	"github.com/muster-metrics/muster/api/prom"
	"github.com/muster-metrics/muster/api/stats"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/server/datadir"
	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/tsdb"
)

func (n *Node) newStats() *stats.History {
	meter := &statsMeter{
		state:   n.Cluster.State,
		dir:     n.DataDir,
		db:      n.TSDB,
		account: n.ingest.Account,
		queries: n.prom,
	}
	return stats.New(stats.Config{
		Members:     n.members,
		Now:         n.Cluster.Time,
		Read:        meter.read,
		WriteBounds: account.WriteBounds(),
		MinInterval: n.cfg.Timing.MinInterval,
		File:        n.DataDir.Join("history.json"),
		Log:         n.component("history"),
	})
}

// statsMeter collects this node's write, query and resource statistics for the cluster's history
// of recent activity. Iterating over all tenants is slow, so only the replicasPerSeries method may
// do it.
type statsMeter struct {
	state   func() *state.State
	dir     *datadir.Dir
	db      *tsdb.DB
	account *account.Account
	queries *prom.API

	copies   float64
	weighted time.Time // when the cached average number of replicas per series was computed
}

func (m *statsMeter) read() stats.Reading {
	writes := m.account.Totals()
	r := stats.Reading{
		Acknowledged:  float64(writes.Acknowledged),
		Refused:       float64(writes.Refused),
		Deferred:      float64(writes.Deferred),
		Writes:        writes.Writes,
		Late:          float64(m.db.LateSamples()),
		Queries:       float64(m.queries.Queries()),
		Series:        float64(m.db.HeadSeries()),
		Copies:        m.replicasPerSeries(),
		CPUSeconds:    math.NaN(),
		MemoryBytes:   math.NaN(),
		DiskUsedBytes: math.NaN(),
		DiskFreeBytes: math.NaN(),
	}
	if self, err := procfs.Self(); err == nil {
		if s, err := self.Stat(); err == nil {
			r.CPUSeconds, r.MemoryBytes = s.CPUTime(), float64(s.ResidentMemory())
		}
	}
	if used, free, err := m.dir.DiskUsage(); err == nil {
		r.DiskUsedBytes, r.DiskFreeBytes = float64(used), float64(free)
	}
	return r
}

// replicasPerSeries returns the average number of replicas of this node's series.
func (m *statsMeter) replicasPerSeries() float64 {
	st := m.state()
	byRing, least, most := map[uint64]float64{}, math.Inf(1), 0.0
	for _, r := range st.Rings() {
		c := replicasPerSlot(r.Table)
		byRing[r.Spec.GetId()] = c
		least, most = min(least, c), max(most, c)
	}
	if least >= most {
		return max(most, 1)
	}
	if m.copies >= least && m.copies <= most && time.Since(m.weighted) < time.Minute {
		return m.copies // use the cached average, because iterating over all tenants takes several milliseconds
	}
	var held, distinct float64
	for _, key := range m.db.Keys() {
		if c := byRing[st.TenantWithData(key.Tenant).GetRoute().GetRing()]; c > 0 {
			series := float64(m.db.Series(key))
			held, distinct = held+series, distinct+series/c
		}
	}
	m.copies, m.weighted = most, time.Now()
	if distinct > 0 {
		m.copies = held / distinct
	}
	return m.copies
}

// replicasPerSlot returns the average number of replicas per slot.
func replicasPerSlot(t *ring.Table) float64 {
	if t == nil || t.Slots() == 0 {
		return 1
	}
	replicas := 0
	for slot := range t.Slots() {
		replicas += t.At(slot).Replicas.Len()
	}
	return max(float64(replicas)/float64(t.Slots()), 1)
}
