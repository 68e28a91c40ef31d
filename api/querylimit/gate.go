package querylimit

import (
	"context"
	"errors"
	"math"

	"github.com/muster-metrics/muster/ingest/gate"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// Gate limits the number of concurrent reads, and shares that limit fairly between tenants using
// package gate.
type Gate struct {
	limit func() int
	reads *gate.Gate
}

// NewGate returns a gate that admits as many concurrent reads as the limit function returns, but at
// least one. The function is called each time a read starts or ends.
func NewGate(limit func() int) *Gate {
	return &Gate{limit, gate.New(gate.Config{Capacity: 1, MaxWaiting: budget.MaxWaiting, Wait: math.MaxInt64})}
}

// Start blocks until the read may run. The caller must call the returned function once, when the
// read has finished. The error is either budget.ErrGateFull or the cause of ctx's cancellation.
func (g *Gate) Start(ctx context.Context, tenant string) (done func(), err error) {
	g.resize()
	read, err := g.reads.Reserve(ctx, tenant, 1)
	switch {
	case errors.Is(err, gate.ErrFull):
		return nil, budget.ErrGateFull
	case err != nil:
		return nil, context.Cause(ctx)
	}
	return func() {
		g.resize()
		read.Release()
	}, nil
}

func (g *Gate) resize() { g.reads.Resize(int64(max(g.limit(), 1))) }

// Waiting returns the number of queued reads.
func (g *Gate) Waiting() int {
	_, waiting := g.reads.Usage()
	return waiting
}

// Running returns the number of admitted reads.
func (g *Gate) Running() int {
	running, _ := g.reads.Usage()
	return int(running)
}
