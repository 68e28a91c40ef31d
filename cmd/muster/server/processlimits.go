package server

import (
	"cmp"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// newLimits watches how many file descriptors and memory maps this process uses, and
// creates the cache of open blocks, which depends on that.
func (n *Node) newLimits() {
	n.processLimits = cmp.Or(n.cfg.ProcessLimits, oslimit.New())
	n.blocks = tsdb.NewBlockCache(n.processLimits)
	gauge := func(name, help string, of func(oslimit.Usage) int64) {
		n.Reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			return float64(of(n.processLimits.Usage()))
		}))
	}
	gauge("muster_process_descriptors", "File descriptors that this process has open.", func(u oslimit.Usage) int64 { return u.Descriptors })
	gauge("muster_process_descriptors_limit", "File descriptors that it may have open (ulimit -n).", func(u oslimit.Usage) int64 { return u.MaxDescriptors })
	gauge("muster_process_memory_maps", "Memory maps of this process.", func(u oslimit.Usage) int64 { return u.Maps })
	gauge("muster_process_memory_maps_limit", "Memory maps that it may have (vm.max_map_count).", func(u oslimit.Usage) int64 { return u.MaxMaps })
	n.Reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_tsdb_open_old_blocks", Help: "Old blocks that are open because somebody reads them, or did a moment ago.",
	}, func() float64 { return float64(n.blocks.Open()) }))
}

// reportLimits reports to the leader how close the process is to the limits of the system,
// and whether this node refuses samples.
func (n *Node) reportLimits(out *clusterpb.Report) {
	u := n.processLimits.Usage()
	out.Descriptors, out.DescriptorsLimit = u.Descriptors, u.MaxDescriptors
	out.MemoryMaps, out.MemoryMapsLimit = u.Maps, u.MaxMaps
	out.StorageTrouble, out.RefusesSamples = n.TSDB.RefusalReason()
	reportDamage(n, out)
}
