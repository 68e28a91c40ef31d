package admin

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestATooLongDurationIsRefusedWithItsLimit(t *testing.T) {
	for want, spec := range map[string]specObject{
		"out_of_order_window must be at most 365d": {OutOfOrderWindow: new(duration("2y"))},
		"future_window must be at most 365d":       {FutureWindow: new(duration("366d"))},
		"retention must be at most 36500d":         {Retention: new(duration("101y"))},
	} {
		_, err := spec.spec("")
		require.ErrorContains(t, err, want)
	}
}
