package export

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestALossIsNewUntilARunHasFinished(t *testing.T) {
	b := newBackup(t)
	b.lostBlock()
	b.Delete("__name__", "gone", 0, b.now)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	_, err := b.try(ctx, func(o *Options) { o.Notef = func(string, ...any) { cancel() } })
	require.ErrorIs(t, err, context.Canceled)
	require.Equal(t, 1, b.export().NewLosses)
	again := b.export()
	require.Len(t, again.Lost, 1)
	require.Zero(t, again.NewLosses)
}
