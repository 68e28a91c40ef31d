package simulate

import (
	"math"
	"math/rand/v2"

	"github.com/muster-metrics/muster/ring"
)

// Loss describes how simultaneous node failures affect writes, averaged over the combinations of
// failed nodes.
type Loss struct {
	Nodes int // number of failed nodes
	// Any is the probability that at least one key range has no write quorum. Part is the expected
	// fraction of the key space without a quorum.
	Any, Part float64
	// Requests and Tenants are the expected fractions of requests and tenants that have a series
	// without a write quorum.
	Requests, Tenants float64
	// Tries is the number of node combinations evaluated. All is true if every possible combination
	// was evaluated.
	Tries int
	All   bool
}

// holders indexes the distinct replica sets of a layout: each set's fraction of the key
// space, and the sets that each node belongs to.
type holders struct {
	weight []float64
	of     [][]int32
}

func (l Layout) holders(nodes int) *holders {
	h := &holders{of: make([][]int32, nodes)}
	index := map[ring.Set]int32{}
	for i, s := range l.sets {
		s = sorted(s)
		k, known := index[s]
		if !known {
			k = int32(len(h.weight))
			index[s] = k
			h.weight = append(h.weight, 0)
			for r := range s.Len() {
				h.of[s.At(r)-1] = append(h.of[s.At(r)-1], k)
			}
		}
		h.weight[k] += l.weight(i)
	}
	return h
}

// below returns the fraction of the key space that loses more than the tolerated number
// of replicas when the given nodes fail. The last argument is scratch space with one counter per
// replica set, and must be zeroed.
func (h *holders) below(gone []int, spare int, down []uint8) float64 {
	part := 0.0
	for _, n := range gone {
		for _, k := range h.of[n] {
			if down[k]++; int(down[k]) == spare+1 {
				part += h.weight[k]
			}
		}
	}
	for _, n := range gone {
		for _, k := range h.of[n] {
			down[k] = 0
		}
	}
	return part
}

// Lose simulates the failure of k of the remaining nodes. It evaluates every combination of nodes,
// or a random sample if their number exceeds the tries argument. The request argument is the number
// of series per write request, distributed uniformly over the key space.
func (l Layout) Lose(nodes []Node, k, rf, quorum int, request float64, tenants []float64, tries int, seed uint64) Loss {
	var living []int
	for i, n := range nodes {
		if !n.Gone {
			living = append(living, i)
		}
	}
	k = min(k, len(living))
	h := l.holders(len(nodes))
	down := make([]uint8, len(h.weight))
	out := Loss{Nodes: k}
	bins := binned(tenants)
	seen := map[float64]Loss{} // cached results by the fraction of the key space without a quorum
	look := func(gone []int) {
		part := h.below(gone, rf-quorum, down)
		out.Tries++
		if part == 0 {
			return
		}
		one, known := seen[part]
		if !known {
			one = Loss{Any: 1, Part: part, Requests: 1 - math.Pow(1-part, request), Tenants: touched(bins, part)}
			seen[part] = one
		}
		out.Any, out.Part = out.Any+1, out.Part+one.Part
		out.Requests, out.Tenants = out.Requests+one.Requests, out.Tenants+one.Tenants
	}
	out.All = combinations(len(living), k) <= float64(tries)
	if out.All {
		each(living, k, look)
	} else {
		rng := rand.New(rand.NewPCG(seed, 0x1055))
		for range tries {
			shuffleFirst(rng, living, k)
			look(living[:k])
		}
	}
	n := float64(max(1, out.Tries))
	out.Any, out.Part, out.Requests, out.Tenants = out.Any/n, out.Part/n, out.Requests/n, out.Tenants/n
	return out
}

// combinations returns the binomial coefficient n choose k.
func combinations(n, k int) float64 {
	c := 1.0
	for i := range k {
		c = c * float64(n-i) / float64(i+1)
	}
	return math.Round(c)
}

// each calls f with every combination of k elements. The callback must not retain the
// slice.
func each(from []int, k int, f func([]int)) {
	chosen := make([]int, 0, k)
	var choose func(next int)
	choose = func(next int) {
		if len(chosen) == k {
			f(chosen)
			return
		}
		for i := next; i <= len(from)-(k-len(chosen)); i++ {
			chosen = append(chosen, from[i])
			choose(i + 1)
			chosen = chosen[:len(chosen)-1]
		}
	}
	choose(0)
}

// shuffleFirst moves k random elements to the front.
func shuffleFirst(rng *rand.Rand, s []int, k int) {
	for i := range k {
		j := i + rng.IntN(len(s)-i)
		s[i], s[j] = s[j], s[i]
	}
}
