package simulate

import "math"

// Zipf divides series among tenants so that the kth tenant's count is proportional to 1/k^s.
func Zipf(tenants int, s, series float64) []float64 {
	out, sum := make([]float64, tenants), 0.0
	for k := range out {
		out[k] = math.Pow(float64(k+1), -s)
		sum += out[k]
	}
	for k := range out {
		out[k] *= series / sum
	}
	return out
}

// bin is a group of tenants with about the same number of series.
type bin struct{ tenants, series float64 }

// binWidth is the maximum relative difference in series count between the tenants in a bin.
const binWidth = 0.02

// binned groups tenants of similar size, so that many small tenants can be evaluated at
// once. It takes their series counts in descending order.
func binned(tenants []float64) []bin {
	var bins []bin
	first := 0.0
	for _, series := range tenants {
		if len(bins) == 0 || series < first*(1-binWidth) {
			bins, first = append(bins, bin{}), series
		}
		b := &bins[len(bins)-1]
		b.series = (b.series*b.tenants + series) / (b.tenants + 1)
		b.tenants++
	}
	return bins
}

// touched returns the expected fraction of tenants that have at least one series in a given
// fraction of the key space. Each tenant's series are spread uniformly by hash.
func touched(tenants []bin, part float64) float64 {
	hit, all := 0.0, 0.0
	for _, b := range tenants {
		hit += b.tenants * (1 - math.Pow(1-part, b.series))
		all += b.tenants
	}
	return hit / max(1, all)
}
