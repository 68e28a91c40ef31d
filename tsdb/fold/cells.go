package fold

import (
	"math"

	"github.com/prometheus/prometheus/promql/parser"
)

// A cell is the state of a group at one step.
type cell struct {
	count float64
	value float64 // the sum, or the signed maximum
	// A sum has the sum of its rounding errors, the sum of the absolute values, and the smallest of these other than 0.
	// A maximum counts the positive zeros in rest, and the negative zeros in size.
	rest, size, least float64
}

const cellBytes = 40

const (
	roundoff = 0x1p-53 // the largest relative error of one addition
	// maxAddend keeps sums from overflowing in only some orders.
	maxAddend = 1e290
)

// ProvenSum returns the engine's compensated sum of n finite values, given one that has added them in another order or
// grouping. Each of the two keeps the exact errors of its additions, but may round while it adds up these errors. size is
// the sum of the absolute values, and least is the smallest of them other than 0.
func ProvenSum(n, sum, rest, size, least float64) (_ float64, isProven bool) {
	// All errors are multiples of the last bit of the smallest value. While their sum is below that value, it is exact,
	// and both results are the correctly rounded sum.
	if 8*n*roundoff*size <= least {
		return sum + rest, true
	}
	// Otherwise the two sums differ by less than the margin before their last rounding. See Ogita, Rump and Oishi,
	// "Accurate Sum and Dot Product", on the algorithm Sum2.
	margin := 16 * (n * roundoff) * (n * roundoff) * size
	return sum + rest, sum+(rest-margin) == sum+(rest+margin)
}

// addValues adds the values of a series to the cells of its group.
func (p *Plan) addValues(cells []cell, values []stepValue) error {
	switch p.Aggregation {
	case parser.SUM, parser.AVG:
		for _, v := range values {
			size := math.Abs(v.value)
			if size > maxAddend && !math.IsInf(size, 1) {
				return ErrValues
			}
			c := &cells[v.step]
			c.count++
			c.addToSum(v.value, size, size)
		}
	case parser.MIN, parser.MAX:
		for _, v := range values {
			c := &cells[v.step]
			c.addToMaximum(p.signed(v.value))
			c.count++
			if v.value == 0 && math.Signbit(v.value) {
				c.size++
			} else if v.value == 0 {
				c.rest++
			}
		}
	default:
		for _, v := range values {
			cells[v.step].count++
		}
	}
	return nil
}

// addCell adds a cell of other series of the same group, which is not empty.
func (p *Plan) addCell(c *cell, other cell) {
	if p.Aggregation == parser.MIN || p.Aggregation == parser.MAX {
		c.addToMaximum(other.value)
		c.size += other.size
	} else {
		c.addToSum(other.value, other.size, other.least)
	}
	c.count += other.count
	c.rest += other.rest
}

// addToSum finds the exact error without a branch, by Knuth's TwoSum.
func (c *cell) addToSum(v, size, least float64) {
	sum := c.value + v
	added := sum - c.value
	c.rest += (c.value - (sum - added)) + (v - added)
	c.value = sum
	c.size += size
	if (least < c.least || c.least == 0) && least != 0 {
		c.least = least
	}
}

func (c *cell) addToMaximum(v float64) {
	if c.value < v || c.count == 0 || math.IsNaN(c.value) {
		c.value = v
	}
}

// result returns the value of a cell that is not empty, and whether it is the same for each order of the series.
func (p *Plan) result(c cell) (_ float64, isProven bool) {
	switch {
	case p.Aggregation == parser.MIN, p.Aggregation == parser.MAX:
		return p.signed(c.value), c.value != 0 || c.rest == 0 || c.size == 0 // the engine keeps the first of 0 and -0
	case p.Aggregation == parser.COUNT, p.Aggregation == parser.GROUP:
		return c.count, true
	case math.IsNaN(c.value), math.IsInf(c.value, 0):
		return c.value, true
	}
	sum, isProven := ProvenSum(c.count, c.value, c.rest, c.size, c.least)
	if p.Aggregation == parser.SUM {
		return sum, isProven
	}
	// The engine divides the sum and its errors separately, which changes more than the last bits if the two cancel out.
	// It also keeps the sign of an average that underflows to 0.
	mean := sum / c.count
	isClose := 64*c.count*roundoff*c.size <= math.Abs(sum) && (mean != 0 || sum == 0)
	return mean, isProven && isClose
}
