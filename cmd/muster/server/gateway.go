package server

import (
	"time"

	"github.com/muster-metrics/muster/api/history"
	"github.com/muster-metrics/muster/api/reports"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// newGateway builds the client of the Store Gateways, if any are configured.
func (n *Node) newGateway() (err error) {
	cfg := n.cfg.StoreGateway
	if len(cfg.Shards) == 0 {
		return nil
	}
	cfg.Catalogue = n.Catalogue
	cfg.Busy = func() bool { return n.prom.HasQueue() }
	cfg.Timing, cfg.Log, cfg.Reg = n.cfg.Timing, n.component("gateway"), n.Reg
	n.gateway, err = history.New(cfg)
	return err
}

// reportGateways adds the status of each Store Gateway to a heartbeat.
func (r *localReport) reportGateways(out *clusterpb.Report) {
	if r.gateway == nil {
		return
	}
	for _, s := range r.gateway.Statuses() {
		g := &clusterpb.StoreGateway{Address: s.Address, Replaced: s.Replaced}
		if s.Err != nil {
			g.Error, g.FailingMs = reports.Excerpt(s.Err), time.Since(s.Since).Milliseconds()
		}
		out.StoreGateways = append(out.StoreGateways, g)
	}
}
