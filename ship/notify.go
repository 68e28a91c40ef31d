package ship

import (
	"cmp"
	"context"
	"time"

	"github.com/muster-metrics/muster/ship/layout"
)

// notifyTimeout limits how long a member may take to record its shipped blocks.
const notifyTimeout = 30 * time.Second

// notify marks the uploaded inputs of a build as shipped, first on this node. A member that misses its
// notice builds the window again and subtracts the shipped blocks.
func (s *Shipper) notify(ctx context.Context, w layout.Window, bucket string, b built) error {
	notices := map[string]*Notice{s.cfg.Node: {Window: w, Bucket: bucket}}
	for _, in := range b.inputs {
		if in.Shipped || in.voteOnly {
			continue
		}
		n := cmp.Or(notices[in.node], &Notice{Window: w, Bucket: bucket})
		notices[in.node] = n
		if in.Longer {
			n.Partial = append(n.Partial, in.ID)
		} else {
			n.Blocks = append(n.Blocks, in.ID)
		}
	}
	if len(b.parts) == 0 {
		s.m.found.Add(float64(len(notices[s.cfg.Node].Blocks)))
	}
	err := s.MarkShipped(*notices[s.cfg.Node])
	delete(notices, s.cfg.Node)
	for node, n := range notices {
		ctx, cancel := context.WithTimeout(ctx, notifyTimeout)
		if err := s.cfg.Members.MarkShipped(ctx, node, *n); err != nil {
			s.log.Warn("failed to notify a member of its shipped blocks", "tenant", w.Tenant, "member", node, "err", err)
		}
		cancel()
	}
	return err
}
