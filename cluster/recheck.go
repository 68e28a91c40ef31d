package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/muster-metrics/muster/cluster/consensus"
)

type recheckKey struct{}

type recheck struct {
	authorize func() error
	passed    atomic.Bool
}

// WithRecheck returns a context whose first change of the cluster is made only if authorize succeeds once this node's
// control state is current. A node that has missed a revocation can still forward changes to the leader.
func WithRecheck(ctx context.Context, authorize func() error) context.Context {
	return context.WithValue(ctx, recheckKey{}, &recheck{authorize: authorize})
}

// recheckCaller runs the check of WithRecheck, if ctx has one.
func (n *Node) recheckCaller(ctx context.Context) error {
	r, _ := ctx.Value(recheckKey{}).(*recheck)
	if r == nil || r.passed.Load() {
		return nil
	}
	_, err := n.Barrier(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w: %s is behind the cluster and cannot verify the token: use another node", consensus.ErrNoLeader, n.cfg.Name)
	}
	if err == nil {
		err = r.authorize()
	}
	r.passed.Store(err == nil)
	return err
}
