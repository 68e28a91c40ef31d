package importer

import (
	"context"
	"io"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

// countdownContext is canceled by one of the calls of Err.
type countdownContext struct {
	context.Context
	cancel context.CancelFunc
	left   atomic.Int64
}

func (c *countdownContext) Err() error {
	if c.left.Add(-1) < 0 {
		c.cancel()
	}
	return c.Context.Err()
}

func TestAnImportThatIsInterruptedAtAnyStepBlamesNoBlock(t *testing.T) {
	testkit.Long(t)
	x := foreignBlock(t)
	for step := int64(0); ; step++ {
		ctx := &countdownContext{}
		ctx.Context, ctx.cancel = context.WithCancel(t.Context())
		ctx.left.Store(step)
		_, err := x.Send(ctx, func(io.Reader) error { return nil })
		ctx.cancel()
		if ctx.left.Load() >= 0 {
			require.NoError(t, err)
			return
		}
		require.ErrorIs(t, err, context.Canceled, "step %d", step)
		require.NotContains(t, err.Error(), "does not match", "step %d", step)
	}
}
