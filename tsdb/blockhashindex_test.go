package tsdb

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestHashIndexesAreBounded(t *testing.T) {
	var c hashIndexes
	used := c.of("used")
	c.charge(used, hashIndexBytes/4)
	for i := range 10 {
		c.charge(c.of(strconv.Itoa(i)), hashIndexBytes/4)
		require.Same(t, used, c.of("used"))
	}
	require.Len(t, c.all, 4)

	large := c.of("large")
	c.charge(large, 2*hashIndexBytes)
	require.Equal(t, []*hashIndex{large}, c.all)

	c.dropIdle(time.Now().Add(idleBlockTime))
	require.Empty(t, c.all)
}
