package fold

import "time"

// A Counter describes a counter's samples in one window. There must be at least two.
type Counter struct {
	// Increase is the difference between the last and the first sample, plus the value before each reset.
	Increase, First float64
	Samples         int
	// The window consists of the milliseconds before, between and after the samples.
	BeforeMs, SampledMs, AfterMs int64
}

// Divisor returns the argument of Extrapolate for rate or increase over a window of the given milliseconds.
func Divisor(function string, lengthMs int64) float64 {
	if function == "rate" {
		return (time.Duration(lengthMs) * time.Millisecond).Seconds()
	}
	return 1
}

// Extrapolate returns rate or increase. It must have the engine's operations in the engine's order, which the tests of
// this package and of the summaries check.
func (c Counter) Extrapolate(divisor float64) float64 {
	before := float64(c.BeforeMs) / 1000
	sampled := float64(c.SampledMs) / 1000
	after := float64(c.AfterMs) / 1000
	gap := sampled / float64(c.Samples-1)
	if before >= gap*1.1 {
		before = gap / 2
	}
	if c.Increase > 0 && c.First >= 0 {
		sinceZero := sampled * (c.First / c.Increase)
		if sinceZero < before {
			before = sinceZero
		}
	}
	if after >= gap*1.1 {
		after = gap / 2
	}
	return c.Increase * ((sampled + before + after) / sampled / divisor)
}
