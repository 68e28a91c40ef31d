package packed

import (
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
)

// The writer counts residuals in cells, which widen with the distance from a typical residual. It then joins neighbouring
// cells into bins. Its costs are integers, in 1/256 bit, so that all machines choose alike.
const (
	cellsPerOctave = 4
	middleCell     = 64 * cellsPerOctave
	oneBit         = 256
	binCost        = 30 * oneBit
	// writtenScale limits the table that a reader fills for each list.
	writtenScale = 10
)

// logs has the logarithm of each count, as a cost.
var logs = func() (table [MaxSamples + 1]int32) {
	for n := 1; n < len(table); n++ {
		whole := bits.Len(uint(n)) - 1
		cost, rest := int32(whole), uint64(n)<<(30-whole) // from 1 to 2, with 30 binary places
		for range 8 {
			rest = rest * rest >> 30
			cost = 2*cost + int32(rest>>31)
			rest >>= rest >> 31
		}
		table[n] = cost
	}
	return table
}()

// A cell has the extremes of its residuals.
type cell struct {
	low, high int64
	count     int32
	bin       uint8
}

func (c cell) width() int32 { return int32(bits.Len64(uint64(c.high - c.low))) }

// cost returns the cost of the cell's residuals as one bin, in a list with n of them.
func (c cell) cost(n int) int32 { return c.count * (c.width()*oneBit + logs[n] - logs[c.count]) }

// A tally holds the residuals of one order.
type tally struct {
	residuals []int64
	cellOf    []uint16 // by residual
	used      []uint16 // the cells that are not empty
	cells     [2 * middleCell]cell
}

// count fills the cells, and estimates the cost of the list.
func (h *tally) count() (cost int32) {
	for _, i := range h.used {
		h.cells[i].count = 0
	}
	h.used = h.used[:0]
	h.cellOf = resized(h.cellOf, len(h.residuals))
	typical := median(h.residuals)
	for i, v := range h.residuals {
		at := middleCell + cellsAway(uint64(v-typical))
		if v < typical {
			at = middleCell - cellsAway(uint64(typical-v))
		}
		c := &h.cells[at]
		if c.count == 0 {
			*c = cell{low: v, high: v}
			h.used = append(h.used, uint16(at))
		}
		c.low, c.high = min(c.low, v), max(c.high, v)
		c.count++
		h.cellOf[i] = uint16(at)
	}
	for _, i := range h.used {
		octave := max(int32(i)-middleCell, middleCell-int32(i)) / cellsPerOctave
		cost += h.cells[i].cost(len(h.residuals)) + binCost*2/5 + octave*oneBit/2 // most cells do not become bins
	}
	return cost
}

// cellsAway returns the distance itself up to 7, and then four cells for each power of two.
func cellsAway(distance uint64) int {
	dropped := max(bits.Len64(distance)-3, 0)
	return dropped*cellsPerOctave + int(distance>>dropped)
}

// median returns the median of some of the integers.
func median(all []int64) int64 {
	var some [9]int64
	for i := range some {
		some[i] = all[i*len(all)/len(some)]
	}
	slices.Sort(some[:])
	return some[len(some)/2]
}

// A listWriter holds the buffers for writing lists.
type listWriter struct {
	orders [maxOrder + 1]tally
	bins   []bin
	counts []int32 // by bin
	splits []split
	words  []uint32
	buffer []byte
}

// A split is the cheapest division of the first cells into bins.
type split struct {
	cost     int32
	lastFrom int // the first cell of the last bin
}

func (w *listWriter) append(to []byte, all []int64) []byte {
	if len(all) == 0 {
		return to
	}
	to = binary.AppendVarint(to, all[0])
	if len(all) == 1 {
		return to
	}
	divisor := commonDivisor(all)
	to = binary.AppendUvarint(to, uint64(divisor))
	if divisor == 0 {
		return to
	}
	order := w.chooseOrder(all, divisor)
	h := &w.orders[order]
	w.chooseBins(h)
	scale := w.chooseWeights(len(h.residuals))
	to = append(to, byte(scale<<2)|byte(order))
	var low int64
	for _, b := range w.bins {
		to = append(binary.AppendVarint(to, b.low-low), b.width)
		if scale > 0 {
			to = binary.AppendUvarint(to, uint64(b.weight))
		}
		low = b.low
	}
	if scale > 0 {
		to = appendBytes(to, w.codeBins(h, scale))
	}
	offsets := bitWriter{bytes: w.buffer[:0]}
	for i, v := range h.residuals {
		b := &w.bins[h.cells[h.cellOf[i]].bin]
		offsets.write(uint64(v-b.low), uint(b.width))
	}
	w.buffer = offsets.finish()
	return appendBytes(to, w.buffer)
}

// commonDivisor returns a divisor of the differences from the first integer, or 0 if there are none.
func commonDivisor(all []int64) int64 {
	var divisor uint64
	for _, v := range all[1:] {
		for rest := uint64(max(v-all[0], all[0]-v)); rest != 0 && (divisor == 0 || rest%divisor != 0); {
			divisor, rest = rest, divisor%rest
		}
		if divisor == 1 {
			break
		}
	}
	return int64(divisor)
}

func (w *listWriter) chooseOrder(all []int64, divisor int64) (best int) {
	for order := range w.orders {
		w.orders[order].residuals = resized(w.orders[order].residuals, len(all)-1)
	}
	levels, steps, changes := w.orders[0].residuals, w.orders[1].residuals, w.orders[2].residuals
	var level, step int64
	for i, v := range all[1:] {
		levels[i] = v - all[0]
		if divisor != 1 {
			levels[i] /= divisor
		}
		steps[i] = levels[i] - level
		changes[i] = steps[i] - step
		level, step = levels[i], steps[i]
	}
	least := int32(math.MaxInt32)
	for order := range w.orders {
		if cost := w.orders[order].count(); cost < least {
			best, least = order, cost
		}
	}
	return best
}

// chooseBins joins cells by dynamic programming.
func (w *listWriter) chooseBins(h *tally) {
	slices.Sort(h.used)
	stride := len(h.used)/maxBins + 1 // between the cells at which a bin may start
	w.splits = append(w.splits[:0], split{})
	for end, last := range h.used {
		best, joined := split{cost: math.MaxInt32}, cell{high: h.cells[last].high}
		for from := end; from >= 0; from-- {
			joined.low = h.cells[h.used[from]].low
			joined.count += h.cells[h.used[from]].count
			if cost := w.splits[from].cost + joined.cost(len(h.residuals)) + binCost; cost < best.cost && from%stride == 0 {
				best = split{cost, from}
			}
		}
		w.splits = append(w.splits, best)
	}
	w.bins, w.counts = w.bins[:0], w.counts[:0]
	for end := len(h.used); end > 0; end = w.splits[end].lastFrom {
		members := h.used[w.splits[end].lastFrom:end]
		joined := cell{low: h.cells[members[0]].low, high: h.cells[members[len(members)-1]].high}
		for _, i := range members {
			joined.count += h.cells[i].count
			h.cells[i].bin = uint8(len(w.bins))
		}
		w.bins = append(w.bins, bin{low: joined.low, width: uint8(joined.width())})
		w.counts = append(w.counts, joined.count)
	}
}

// chooseWeights gives each bin of n residuals at least one slot, and returns the scale.
func (w *listWriter) chooseWeights(n int) (scale uint) {
	if len(w.bins) == 1 {
		return 0
	}
	scale = uint(min(bits.Len(uint(n)), writtenScale))
	free, given := 1<<scale-len(w.bins), 0
	for i, count := range w.counts {
		w.bins[i].weight = uint16(1 + int(count)*free/n)
		given += int(w.bins[i].weight)
	}
	w.bins[slices.Index(w.counts, slices.Max(w.counts))].weight += uint16(1<<scale - given)
	for i := range w.bins[1:] {
		w.bins[i+1].start = w.bins[i].start + w.bins[i].weight
	}
	return scale
}

// codeBins returns the state and the words. The coder runs backwards, so that the reader can run forwards. It starts from
// the state 0, which costs no bits.
func (w *listWriter) codeBins(h *tally, scale uint) []byte {
	var state uint64
	w.words = w.words[:0]
	for _, at := range slices.Backward(h.cellOf) {
		b := &w.bins[h.cells[at].bin]
		weight := uint64(b.weight)
		if state >= weight<<(63-scale) {
			w.words = append(w.words, uint32(state))
			state >>= 32
		}
		state = state/weight<<scale + state%weight + uint64(b.start)
	}
	w.buffer = binary.AppendUvarint(w.buffer[:0], state)
	for _, word := range slices.Backward(w.words) {
		w.buffer = binary.BigEndian.AppendUint32(w.buffer, word)
	}
	return w.buffer
}
