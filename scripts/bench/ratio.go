package main

import (
	"fmt"
	"math"
)

// confidence is the probability that an estimate's interval contains the true ratio.
const confidence = 0.95

// estimate is a ratio with its confidence interval.
type estimate struct{ ratio, low, high float64 }

// String formats the estimate as two table columns, in percent of change.
func (e estimate) String() string {
	return fmt.Sprintf("%+.1f %%\t%+.1f to %+.1f %%", 100*(e.ratio-1), 100*(e.low-1), 100*(e.high-1))
}

// estimateRatio returns the ratio of the sum of costs to the sum of baseline, for at least two pairs
// of measurements. The interval comes from the differences within each pair (the delta method), so
// noise that affects both values of a pair does not widen it. It compares sums instead of averaging
// the pairs' ratios, because a rare cost such as a garbage collection must count in full.
func estimateRatio(costs, baseline []float64) estimate {
	n, ratio := float64(len(costs)), sumOf(costs)/sumOf(baseline)
	var squares float64
	for i := range costs {
		residual := costs[i] - ratio*baseline[i]
		squares += residual * residual
	}
	standardError := math.Sqrt(squares/(n-1)/n) / (sumOf(baseline) / n)
	margin := criticalT(len(costs)-1) * standardError
	return estimate{ratio, ratio - margin, ratio + margin}
}

// criticalT returns the two-sided critical value of Student's t distribution for the given degrees
// of freedom. With t = √freedom·tan θ, the density is proportional to cos(θ)^(freedom-1) on a finite
// range, which is integrated numerically.
func criticalT(freedom int) float64 {
	const steps = 200_000
	const width = math.Pi / 2 / steps
	density := make([]float64, steps)
	for i := range density {
		density[i] = math.Pow(math.Cos((float64(i)+0.5)*width), float64(freedom-1))
	}
	i := 0
	for remaining := confidence * sumOf(density); remaining > 0; i++ {
		remaining -= density[i]
	}
	return math.Sqrt(float64(freedom)) * math.Tan(float64(i)*width)
}

func sumOf(values []float64) (sum float64) {
	for _, v := range values {
		sum += v
	}
	return sum
}
