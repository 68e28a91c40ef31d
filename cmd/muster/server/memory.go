package server

import (
	"time"

	"github.com/muster-metrics/muster/ingest/admit"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/blockdir"
	"github.com/muster-metrics/muster/tsdb/throttle"
)

// shortageReportedFor is how long heartbeats report that all writes were refused for lack of memory.
const shortageReportedFor = 10 * time.Minute

// newThrottle builds the component that throttles the tenants that fill the memory.
func (n *Node) newThrottle() {
	if n.cfg.MemoryBudget <= 0 {
		n.Reg.MustRegister(n.throttle) // a nil Governor describes its metric, and reports no tenant
		return
	}
	n.throttle = throttle.New(throttle.Config{
		Node:        n.cfg.Name,
		Budget:      n.cfg.MemoryBudget,
		File:        n.DataDir.Join("usual.json"),
		Arriving:    n.quotas.Arriving,
		Log:         n.component("ingest"),
		Collections: n.cfg.Collections,
		Reads:       n.queryBytes,
	})
	n.Reg.MustRegister(n.throttle)
}

// queryBytes estimates the part of the live heap, as of the last garbage collection, that belongs to reads. That
// includes the indexes that they have opened in the bucket.
func (n *Node) queryBytes() int64 {
	if n.Bucket == nil || n.Bucket.cache == nil {
		return n.readMemory.Collected()
	}
	return n.readMemory.Collected() + n.Bucket.cache.HeapBytes()
}

// admitConfig returns the limits of the write path's memory.
func (n *Node) admitConfig() admit.Config {
	cfg := admit.Config{
		MaxRequestBytes:   n.cfg.MaxRequestBytes,
		MaxDecodedBytes:   n.cfg.MaxDecodedBytes,
		MemoryBudget:      n.cfg.MemoryBudget,
		MemoryInUse:       n.cfg.MemoryInUse,
		Heads:             n.TSDB.Relief(),
		ClearCaches:       func() { n.prom.ClearResultCache() },
		MinMemoryInterval: n.cfg.Timing.MinInterval,
	}
	if cfg.MemoryInUse == nil { // a simulated heap has no buffers
		cfg.TransientMemory = func() int64 { return blockdir.WritingBytes() + n.queryBytes() }
	}
	if n.throttle != nil {
		cfg.Tenants = n.throttle
	}
	return cfg
}

// reportThrottled adds the throttled tenants to a heartbeat.
func (r *localReport) reportThrottled(out *clusterpb.Report) {
	reports := r.throttle.Reports()
	for _, t := range reports[:min(len(reports), maxReportedTenants)] {
		one := &clusterpb.ThrottledTenant{
			Tenant:     t.Tenant,
			Cause:      string(t.Cause),
			Stopped:    t.Stopped,
			Metric:     t.Metric,
			Label:      t.Label,
			Series:     t.Size.Series,
			Bytes:      t.Size.Bytes + t.Size.LateBytes,
			UsualBytes: t.UsualBytes,
		}
		if !t.IsCurrent() {
			one.AgoMs = time.Since(t.At).Milliseconds()
		}
		out.ThrottledTenants = append(out.ThrottledTenants, one)
	}
}

// reportShortage adds to a heartbeat that this node refuses all writes for lack of memory, or recently did. The
// node stays ready, because it serves queries.
func (r *localReport) reportShortage(out *clusterpb.Report) {
	s := r.ingest.MemoryShortage()
	if s == nil || !s.Ended.IsZero() && time.Since(s.Ended) > shortageReportedFor {
		return
	}
	out.MemoryShortage = &clusterpb.MemoryShortage{LargestTenant: s.LargestTenant}
	switch {
	case !s.Ended.IsZero():
		out.MemoryShortage.AgoMs = max(time.Since(s.Ended).Milliseconds(), 1)
	case !out.RefusesSamples:
		out.RefusesSamples, out.StorageTrouble = true, "refuses samples: its memory is full"
		out.MemoryShortage.AcceptsShares = !s.RefusesShares
	}
}
