package simulate

import (
	"math"
	"math/rand/v2"
)

// Series distributes n series randomly over the key ranges and returns the number of series on each
// node. Keys are hashes, so a range's series count varies randomly around its fraction of the key
// space.
func (l Layout) Series(n float64, nodes int, seed uint64) []float64 {
	rng := rand.New(rand.NewPCG(seed, 0x5e41e5))
	load := make([]float64, nodes)
	for i, set := range l.sets {
		series := poisson(rng, n*l.weight(i))
		for r := range set.Len() {
			load[set.At(r)-1] += series
		}
	}
	return load
}

// fewExpected is the largest mean for which the Poisson distribution is sampled exactly. Above it,
// the normal approximation is used.
const fewExpected = 60

// poisson returns a Poisson-distributed random number with the given mean.
func poisson(rng *rand.Rand, mean float64) float64 {
	if mean > fewExpected {
		return max(0, math.Round(mean+math.Sqrt(mean)*rng.NormFloat64()))
	}
	n, p := -1.0, 1.0
	for limit := math.Exp(-mean); p > limit; n++ {
		p *= rng.Float64()
	}
	return n
}

// Balance describes how evenly the remaining nodes are loaded, relative to their weighted fair
// shares.
type Balance struct {
	// Least and Most are the smallest and the largest load, as multiples of the fair
	// share.
	Least, Most float64
}

// BalanceOf compares the load of each node with its fair share.
func BalanceOf(nodes []Node, load []float64, weighted bool) Balance {
	sum, weights := 0.0, 0.0
	for i, n := range nodes {
		if !n.Gone {
			sum, weights = sum+load[i], weights+weightOf(n, weighted)
		}
	}
	b := Balance{Least: math.Inf(1)}
	for i, n := range nodes {
		if n.Gone || sum == 0 {
			continue
		}
		part := load[i] / (sum * weightOf(n, weighted) / weights)
		b.Least, b.Most = min(b.Least, part), max(b.Most, part)
	}
	return b
}

func weightOf(n Node, weighted bool) float64 {
	if !weighted || n.Weight == 0 {
		return 100
	}
	return float64(n.Weight)
}
