package budget

import (
	"context"
	"errors"
	"math"

	"github.com/muster-metrics/muster/ingest/gate"
)

// ErrGateFull is returned for a read that is refused because too many reads are already queued.
var ErrGateFull = errors.New("too many queries are queued: retry later, or send fewer queries at once")

// maxWaiting is the maximum number of queued reads. Each holds a goroutine and a connection.
const maxWaiting = 1024

// Gate limits the number of concurrent reads, and shares that limit fairly between tenants using
// package gate.
type Gate struct {
	limit func() int
	reads *gate.Gate
}

// NewGate returns a gate that admits as many concurrent reads as the limit function returns, but at
// least one. The function is called each time a read starts or ends.
func NewGate(limit func() int) *Gate {
	return &Gate{limit, gate.New(gate.Config{Capacity: 1, MaxWaiting: maxWaiting, Wait: math.MaxInt64})}
}

// Start blocks until the read may run. The caller must call the returned function once, when the
// read has finished. The error is either ErrGateFull or the cause of ctx's cancellation.
func (g *Gate) Start(ctx context.Context, tenant string) (done func(), err error) {
	g.resize()
	read, err := g.reads.Reserve(ctx, tenant, 1)
	switch {
	case errors.Is(err, gate.ErrFull):
		return nil, ErrGateFull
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
