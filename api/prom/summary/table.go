package summary

import (
	"encoding/binary"
	"math"
	"math/bits"
	"slices"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
)

// Table holds the summaries of many series, one row each. A summary takes about 17 bytes, because each time and value
// is stored as its difference from the previous one. Once all rows are added, a Table is safe for concurrent use.
type Table struct {
	grid Grid
	kind Kind

	rows       []row
	data       []byte
	labelBytes int64
	samples    int64
}

type row struct {
	labels labels.Labels
	end    int // in data
}

// NewTable returns an empty table.
func NewTable(grid Grid, kind Kind) *Table { return &Table{grid: grid, kind: kind} }

// Len returns the number of rows.
func (t *Table) Len() int { return len(t.rows) }

// Labels returns the labels of a row.
func (t *Table) Labels(row int) labels.Labels { return t.rows[row].labels }

// Samples returns the number of samples that the table summarises.
func (t *Table) Samples() int64 { return t.samples }

// Bytes returns the memory of the table, including spare capacity.
func (t *Table) Bytes() int64 {
	rows := int64(cap(t.rows)) * int64(unsafe.Sizeof(row{}))
	return int64(unsafe.Sizeof(*t)) + rows + int64(cap(t.data)) + t.labelBytes
}

// Trim frees the spare capacity.
func (t *Table) Trim() {
	t.rows = slices.Clone(t.rows)
	t.data = slices.Clone(t.data)
}

// Add appends a row with a copy of the labels.
func (t *Table) Add(ls labels.Labels, s *Series) {
	c := coder{kind: t.kind, data: t.data, time: t.grid.start(0)}
	for i := range s.parts {
		if p := &s.parts[i]; p.exists {
			c.write(i, p)
			t.samples += int64(p.count)
		}
	}
	t.data = c.data
	t.rows = append(t.rows, row{ls.Copy(), len(t.data)})
	size := int64(ls.ByteSize())
	t.labelBytes += size + size/8 + 16 // with the allocator's rounding
}

func (t *Table) decoder(row int) *coder {
	begin := 0
	if row > 0 {
		begin = t.rows[row-1].end
	}
	return &coder{kind: t.kind, data: t.data[begin:t.rows[row].end], time: t.grid.start(0)}
}

// coder writes or reads the parts of a row that exist.
type coder struct {
	kind Kind
	data []byte

	// The fields below hold the last interval, time and value.
	interval int
	time     int64
	value    uint64
}

func (c *coder) write(interval int, p *part) {
	c.putInt(int64(interval - c.interval))
	c.interval = interval
	c.putInt(int64(p.count))
	if p.count == 0 {
		return
	}
	switch c.kind {
	case counter:
		c.putInt(p.firstTime - c.time)
		c.putInt(p.lastTime - p.firstTime)
		c.time = p.lastTime
		c.putInt(int64(len(p.resets)))
		c.putFloats(p.resets...)
		c.putFloats(p.first, p.last)
	case extremes:
		c.putFloats(p.min, p.max)
	case sums, integers:
		c.putFloats(p.sum, p.size, p.least, p.rest, p.nan)
	}
}

// next advances to the next part, which the caller must then read.
func (c *coder) next() bool {
	if len(c.data) == 0 {
		return false
	}
	c.interval += int(c.int())
	return true
}

func (c *coder) read(p *part) {
	p.exists = true
	p.count = int(c.int())
	if p.count == 0 {
		return
	}
	switch c.kind {
	case counter:
		p.firstTime = c.time + c.int()
		p.lastTime = p.firstTime + c.int()
		c.time = p.lastTime
		p.resets = p.resets[:0]
		for range c.int() {
			p.resets = append(p.resets, c.float())
		}
		p.first = c.float()
		p.last = c.float()
	case extremes:
		p.min = c.float()
		p.max = c.float()
	case sums, integers:
		p.sum = c.float()
		p.size = c.float()
		p.least = c.float()
		p.rest = c.float()
		p.nan = c.float()
	}
}

// putInt writes a number that is not negative.
func (c *coder) putInt(n int64) { c.data = binary.AppendUvarint(c.data, uint64(n)) }

func (c *coder) int() int64 {
	n, size := binary.Uvarint(c.data)
	c.data = c.data[size:]
	return int64(n)
}

// putFloats writes for each value the bytes that differ from the previous value, after one byte with their position
// and number.
func (c *coder) putFloats(values ...float64) {
	for _, v := range values {
		changed := math.Float64bits(v) ^ c.value
		c.value = math.Float64bits(v)
		skipped := bits.TrailingZeros64(changed) / 8
		changed >>= 8 * skipped
		size := (bits.Len64(changed) + 7) / 8
		c.data = append(c.data, byte(skipped<<4|size))
		c.data = binary.LittleEndian.AppendUint64(c.data, changed)[:len(c.data)+size]
	}
}

func (c *coder) float() float64 {
	skipped, size := int(c.data[0]>>4), int(c.data[0]&0xf)
	for i, b := range c.data[1 : 1+size] {
		c.value ^= uint64(b) << (8 * (skipped + i))
	}
	c.data = c.data[1+size:]
	return math.Float64frombits(c.value)
}
