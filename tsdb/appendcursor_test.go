package tsdb

import (
	"testing"

	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/stretchr/testify/require"
)

type stepCounter struct {
	chunkenc.Iterator
	steps int
}

func (c *stepCounter) Next() chunkenc.ValueType {
	c.steps++
	return c.Iterator.Next()
}

func TestARepeatedSeriesIsComparedInOnePass(t *testing.T) {
	chunk := chunkenc.NewXORChunk()
	to, err := chunk.Appender()
	require.NoError(t, err)
	var group []deferredSample
	for at := range int64(100) {
		to.Append(0, 2*at, 1)
		group = append(group, deferredSample{t: at, sampleValue: sampleValue{v: 1}})
	}
	it := &stepCounter{Iterator: chunk.Iterator(nil)}
	require.NoError(t, readBack{}.compare(group, it))
	for _, s := range group {
		require.Equal(t, s.t%2 == 0, s.held, s.t)
	}
	require.Equal(t, 50, it.steps, "all samples after the first are reached with Next")
}
