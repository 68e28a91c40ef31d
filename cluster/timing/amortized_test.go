package timing

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAValueIsCachedInProportionToItsCost(t *testing.T) {
	for cost, age := range map[time.Duration]time.Duration{time.Millisecond: 100 * time.Millisecond, time.Second: time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			var cache Amortized[int]
			calls := 0
			compute := func() int {
				time.Sleep(cost)
				calls++
				return calls
			}
			require.Equal(t, 1, cache.Get(compute))
			time.Sleep(age - cost - time.Nanosecond)
			require.Equal(t, 1, cache.Get(compute))
			time.Sleep(time.Nanosecond)
			require.Equal(t, 2, cache.Get(compute))
		})
	}
}
