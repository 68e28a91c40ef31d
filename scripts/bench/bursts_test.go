package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestCriticalValuesMatchStudentsTable(t *testing.T) {
	for freedom, want := range map[int]float64{1: 12.706, 2: 4.303, 5: 2.571, 11: 2.201, 30: 2.042, 1000: 1.962} {
		require.InDelta(t, want, criticalT(freedom), 0.002, "%d degrees of freedom", freedom)
	}
}

func TestRatioOfAWorkedExample(t *testing.T) {
	// The residuals are -1, 0 and 1, so the standard error is 1/√3/10.
	got := estimateRatio([]float64{10, 11, 12}, []float64{10, 10, 10})
	require.Equal(t, "+10.0 %\t-14.8 to +34.8 %", got.String())
}

func TestNoiseThatAffectsBothClustersDoesNotWidenTheInterval(t *testing.T) {
	got := estimateRatio([]float64{1.05, 2.1, 10.5}, []float64{1, 2, 10})
	require.InDelta(t, 1.05, got.low, 1e-9)
	require.InDelta(t, 1.05, got.high, 1e-9)
}

// TestIntervalContainsTheTrueRatioAsOftenAsItClaims simulates a machine whose speed varies by 25 %
// between cycles, with garbage collections that fall into random cycles.
func TestIntervalContainsTheTrueRatioAsOftenAsItClaims(t *testing.T) {
	testkit.Long(t)
	const experiments, cycles, ratio = 400, 12, 1.05
	random, contained := rand.New(rand.NewPCG(1, 2)), 0
	for range experiments {
		var costs, baseline []float64
		for range cycles {
			speed := 0.75 + random.Float64()/2
			measure := func() float64 { return speed * (1 + 0.03*random.NormFloat64() + 0.1*float64(random.IntN(2))) }
			costs, baseline = append(costs, ratio*measure()), append(baseline, measure())
		}
		if e := estimateRatio(costs, baseline); e.low <= ratio && ratio <= e.high {
			contained++
		}
	}
	require.InDelta(t, confidence, float64(contained)/experiments, 0.025)
}

func TestAlternatingBurstsCancelASteadyDrift(t *testing.T) {
	var used [2]time.Duration
	var order []string
	seconds, err := alternate(2, func(side, burst int) error {
		order = append(order, fmt.Sprintf("%c%d", 'a'+side, burst))
		used[side] += time.Duration(len(order)) * time.Second // each burst is slower than the last
		return nil
	}, func(side int) (time.Duration, error) { return time.Hour + used[side], nil })
	require.NoError(t, err)
	require.Equal(t, []string{"a0", "b0", "b1", "a1", "b2", "a2", "a3", "b3"}, order)
	require.Equal(t, [2][]float64{{5, 13}, {5, 13}}, seconds)
}

func TestAFailedBurstEndsTheComparison(t *testing.T) {
	refused := errors.New("refused")
	_, err := alternate(2, func(int, int) error { return refused }, func(int) (time.Duration, error) { return 0, nil })
	require.ErrorIs(t, err, refused)
}
