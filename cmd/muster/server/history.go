package server

import (
	"math"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/ingest/account"
	"github.com/muster-metrics/muster/ring"
)

func (n *Node) newHistory() *history.History {
	meter := &historyMeter{node: n}
	return history.New(history.Config{
		Members: n.members, Now: n.Cluster.Time, Read: meter.read, WriteBounds: account.WriteBounds(),
		MinInterval: n.cfg.Timing.MinInterval, File: n.DataDir.Join("history.json"), Log: n.component("history"),
	})
}

// historyMeter collects this node's readings for the cluster history. Only seriesCopies may iterate
// over all tenants.
type historyMeter struct {
	node     *Node
	copies   float64
	weighted time.Time // when the replica count was last weighted by each tenant's series
}

func (m *historyMeter) read() history.Reading {
	n, writes := m.node, m.node.ingest.Account.Totals()
	r := history.Reading{
		Acknowledged: float64(writes.Acknowledged), Refused: float64(writes.Refused), Deferred: float64(writes.Deferred), Writes: writes.Writes,
		Late: float64(n.TSDB.LateSamples()), Queries: float64(n.prom.Queries()),
		Series: float64(n.TSDB.HeadSeries()), Copies: m.seriesCopies(),
		CPUSeconds: math.NaN(), MemoryBytes: math.NaN(), DiskUsedBytes: math.NaN(), DiskFreeBytes: math.NaN(),
	}
	if self, err := procfs.Self(); err == nil {
		if s, err := self.Stat(); err == nil {
			r.CPUSeconds, r.MemoryBytes = s.CPUTime(), float64(s.ResidentMemory())
		}
	}
	var disk unix.Statfs_t
	if unix.Statfs(n.DataDir.path, &disk) == nil {
		r.DiskUsedBytes = float64(disk.Blocks-disk.Bfree) * float64(disk.Bsize)
		r.DiskFreeBytes = float64(disk.Bavail) * float64(disk.Bsize)
	}
	return r
}

// seriesCopies returns the average number of replicas of this node's series.
func (m *historyMeter) seriesCopies() float64 {
	st := m.node.Cluster.State()
	byRing, least, most := map[uint64]float64{}, math.Inf(1), 0.0
	for _, r := range st.Rings() {
		c := copiesIn(r.Table)
		byRing[r.Spec.GetId()] = c
		least, most = min(least, c), max(most, c)
	}
	if least >= most {
		return max(most, 1)
	}
	if m.copies >= least && m.copies <= most && time.Since(m.weighted) < time.Minute {
		return m.copies // cached, because iterating over all tenants takes several milliseconds
	}
	var held, distinct float64
	for _, key := range m.node.TSDB.Keys() {
		if c := byRing[st.TenantWithData(key.Tenant).GetRoute().GetRing()]; c > 0 {
			series := float64(m.node.TSDB.Series(key))
			held, distinct = held+series, distinct+series/c
		}
	}
	m.copies, m.weighted = most, time.Now()
	if distinct > 0 {
		m.copies = held / distinct
	}
	return m.copies
}

// copiesIn returns the average number of replicas per slot.
func copiesIn(t *ring.Table) float64 {
	if t == nil || t.Slots() == 0 {
		return 1
	}
	replicas := 0
	for slot := range t.Slots() {
		replicas += t.At(slot).Replicas.Len()
	}
	return max(float64(replicas)/float64(t.Slots()), 1)
}

// reportHistory handles GET /history.
func (n *Node) reportHistory(r *http.Request) (any, error) {
	if n.Cluster.State().Cluster() == nil {
		return nil, state.ErrNoCluster
	}
	q := r.URL.Query()
	var since int64
	if text := q.Get("since_ms"); text != "" {
		var err error
		if since, err = strconv.ParseInt(text, 10, 64); err != nil || since < 0 {
			return nil, admin.BadInput("since_ms", "since_ms %q: want Unix milliseconds", text)
		}
	}
	by := q.Get("by")
	if by != "" && by != "cluster" && by != "node" {
		return nil, admin.BadInput("by", "by %q: want cluster or node", by)
	}
	return n.history.Answer(r.Context(), time.UnixMilli(since), by == "node"), nil
}
