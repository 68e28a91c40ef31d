package server

import (
	"cmp"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/muster-metrics/muster/tsdb"
	"github.com/muster-metrics/muster/tsdb/oslimit"
)

// newLimits sets up the monitoring of this process's file descriptors and memory maps, and creates
// the cache of open blocks, whose size depends on them.
func (n *Node) newLimits() {
	n.processLimits = cmp.Or(n.cfg.ProcessLimits, oslimit.New())
	n.blocks = tsdb.NewBlockCache(n.processLimits)
	gauge := func(name, help string, of func(oslimit.Usage) int64) {
		n.Reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, func() float64 {
			return float64(of(n.processLimits.Usage()))
		}))
	}
	gauge("muster_process_descriptors", "Number of open file descriptors.", func(u oslimit.Usage) int64 { return u.Descriptors })
	gauge("muster_process_descriptors_limit", "Maximum number of open file descriptors (ulimit -n).", func(u oslimit.Usage) int64 { return u.MaxDescriptors })
	gauge("muster_process_memory_maps", "Number of memory maps of this process.", func(u oslimit.Usage) int64 { return u.Maps })
	gauge("muster_process_memory_maps_limit", "Maximum number of memory maps (vm.max_map_count).", func(u oslimit.Usage) int64 { return u.MaxMaps })
	n.Reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "muster_tsdb_open_old_blocks",
		Help: "Number of old blocks that are open because they are being read or were read recently.",
	}, func() float64 { return float64(n.blocks.Open()) }))
}
