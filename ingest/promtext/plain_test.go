package promtext

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/ingest/wire"
)

// requireSameAsParser reports whether a line is plain. If so, Prometheus' parser must give the same frames.
func requireSameAsParser(t *testing.T, line string, openMetrics bool) bool {
	var plain, parsed wire.Batch
	converterOf := func(b *wire.Batch) *converter {
		return &converter{Options: Options{OpenMetrics: openMetrics, Now: requestTime}, layout: wire.NewLayout(wire.Limits{}, b), batch: b}
	}
	c := converterOf(&plain)
	s, ok := c.readPlain([]byte(line))
	if !ok || strings.ContainsAny(line, "\x00\n") { // Lay passes no such line
		return false
	}
	require.NoError(t, c.layPlain(s))
	require.NoError(t, converterOf(&parsed).parseLine([]byte(line)), "%q", line)
	require.Equal(t, parsed.Frames, plain.Frames, "%q", line)
	require.Equal(t, parsed.Arrival, plain.Arrival, "%q", line)
	return true
}

var plainLines = []string{`a:b{c="d",A_1="ü, }"} -1.5e+3 1799999000000`, `a{le="1",b=""} .5 1799999000`, "up 1"}

func TestPlainLinesAreReadAsByPrometheusParser(t *testing.T) {
	const alphabet = "ab_:1.e+-{}=\", \t\r\\#\xff"
	rng := rand.New(rand.NewPCG(1, 0))
	plain := 0
	for range 30_000 {
		line := plainLines[rng.IntN(len(plainLines))]
		for range rng.IntN(3) {
			at := rng.IntN(len(line))
			line = line[:at] + alphabet[rng.IntN(len(alphabet)):][:1] + line[at+rng.IntN(2):]
		}
		if requireSameAsParser(t, line, rng.IntN(2) == 0) {
			plain++
		}
	}
	require.Greater(t, plain, 5000)
}

func FuzzPlainLine(f *testing.F) {
	for _, line := range plainLines {
		f.Add(line, false)
		f.Add(line, true)
	}
	f.Fuzz(func(t *testing.T, line string, openMetrics bool) { requireSameAsParser(t, line, openMetrics) })
}

func TestPlainLinesAllocateNothing(t *testing.T) {
	body := []byte(strings.Repeat(plainLines[0]+"\n", 1000))
	var b wire.Batch
	allocations := testing.AllocsPerRun(3, func() {
		b.Reset()
		require.NoError(t, Lay(body, Options{}, wire.Limits{}, &b))
	})
	require.Less(t, allocations, 50.0)
}
