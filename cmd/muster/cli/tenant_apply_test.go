package cli

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestConcurrentChangesFailInOrder checks that the reported error belongs to the first failing
// change in the file, even if a later change failed sooner, and that successful changes are
// counted.
func TestConcurrentChangesFailInOrder(t *testing.T) {
	steps := make([]tenantChange, 1000)
	for i := range steps {
		steps[i].version = int64(i)
	}
	var begun, done atomic.Int64
	late := make(chan struct{})
	var told []int64
	failed, made, err := forEachTenant(steps, func(s *tenantChange) error {
		begun.Add(1)
		switch s.version {
		case 500:
			<-late // block until a later change has failed
			return errors.New("first")
		case 505:
			defer close(late)
			return errors.New("second")
		}
		done.Add(1)
		return nil
	}, func(s *tenantChange) { told = append(told, s.version) })
	require.EqualError(t, err, "first")
	require.Equal(t, int64(500), failed.version)
	require.EqualValues(t, done.Load(), made)
	require.Len(t, told, made)
	require.IsIncreasing(t, told)
	require.Less(t, begun.Load(), int64(len(steps)), "it goes on after a failure")
}
