package packed_test

import (
	"bytes"
	"encoding/binary"
	"math"
	"os"
	"slices"
	"testing"

	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/muster-metrics/muster/tsdb/blockdir"
)

// A cursor reads the grammar of "Packed blocks" in docs/formats.md. It was written from that text alone,
// and must not use the package.
type cursor struct{ rest []byte }

func (c *cursor) u() uint64 {
	v, n := binary.Uvarint(c.rest)
	c.rest = c.rest[n:]
	return v
}

func (c *cursor) s() int64 {
	v := c.u()
	return int64(v>>1) ^ -int64(v&1)
}

func (c *cursor) bytes() []byte {
	n := c.u()
	b := c.rest[:n]
	c.rest = c.rest[n:]
	return b
}

func (c *cursor) list(n int) []int64 {
	if n == 0 {
		return nil
	}
	list := slices.Repeat([]int64{c.s()}, n)
	if n == 1 {
		return list
	}
	divisor := int64(c.u())
	if divisor == 0 {
		return list
	}
	form := c.u()
	residuals := c.residuals(n-1, form/4)
	for range form % 4 {
		for i := 1; i < len(residuals); i++ {
			residuals[i] += residuals[i-1]
		}
	}
	for i, r := range residuals {
		list[i+1] += divisor * r
	}
	return list
}

func (c *cursor) residuals(n int, scale uint64) []int64 {
	type bin struct {
		low                      int64
		width, weight, firstSlot uint64
	}
	var slots []bin
	for low := int64(0); len(slots) < 1<<scale; {
		low += c.s()
		b := bin{low: low, width: c.u(), weight: 1, firstSlot: uint64(len(slots))}
		if scale > 0 {
			b.weight = c.u()
		}
		slots = append(slots, slices.Repeat([]bin{b}, int(b.weight))...)
	}
	var coded cursor
	var state, bit uint64
	if scale > 0 {
		coded.rest = c.bytes()
		state = coded.u()
	}
	offsets := c.bytes()
	residuals := make([]int64, n)
	for i := range residuals {
		slot := state % (1 << scale)
		b := slots[slot]
		state = b.weight*(state>>scale) + slot - b.firstSlot
		if state < 1<<31 && len(coded.rest) >= 4 {
			state = state<<32 | uint64(binary.BigEndian.Uint32(coded.rest))
			coded.rest = coded.rest[4:]
		}
		var offset int64
		for range b.width {
			offset = offset<<1 | int64(offsets[bit/8]>>(7-bit%8)&1)
			bit++
		}
		residuals[i] = b.low + offset
	}
	return residuals
}

// runs returns the integer of each run, and the run of each of n samples.
func (c *cursor) runs(n int) (integers []int64, runOf []int) {
	count := int(c.u())
	for run, length := range c.list(count - 1) {
		runOf = append(runOf, slices.Repeat([]int{run}, int(length))...)
	}
	return c.list(count), append(runOf, slices.Repeat([]int{count - 1}, n-len(runOf))...)
}

// recordAt returns the encoding and the data of a record, and the offset of the next one.
func recordAt(file []byte, offset uint64) (encoding byte, data *cursor, next uint64) {
	size, n := binary.Uvarint(file[offset:])
	start := offset + uint64(n) + 1
	return file[start-1], &cursor{file[start : start+size]}, start + size + 4
}

// chunksOfSpan returns the bytes of a span's XOR chunks.
func chunksOfSpan(file []byte, span *cursor) (out [][]byte) {
	n, timesAt, valuesAt, exponent, base := int(span.u()), span.u(), span.u(), span.u(), span.s()
	_, times, _ := recordAt(file, timesAt)
	counts, interval := times.list(int(times.u())), times.s()
	starts, timeRun := times.runs(n)
	values := span
	if valuesAt != 0 {
		_, values, _ = recordAt(file, valuesAt)
	}
	integers, valueRun := values.runs(n)
	bits := make([]int64, len(integers))
	if exponent != 23 {
		bits = values.list(len(integers))
	}
	for run, integer := range integers {
		if exponent == 23 {
			bits[run] = base + integer
		} else {
			bits[run] += int64(math.Float64bits(float64(base+integer) / math.Pow10(int(exponent))))
		}
	}
	i := 0
	for _, count := range counts {
		chunk := chunkenc.NewXORChunk()
		appender, _ := chunk.Appender()
		for range count {
			appender.Append(0, starts[timeRun[i]]+int64(i)*interval, math.Float64frombits(uint64(bits[valueRun[i]])))
			i++
		}
		out = append(out, chunk.Bytes())
	}
	return out
}

func TestTheDescriptionOfTheFormatDecodesTheGoldenBlock(t *testing.T) {
	const dir, headerBytes = "testdata/packed-1", 8
	file, err := os.ReadFile(dir + "/chunks/000001")
	if err != nil {
		t.Fatal(err)
	}
	var got [][]byte // the records of this block are in the order of its index
	for offset := uint64(headerBytes); offset < uint64(len(file)); {
		encoding, data, next := recordAt(file, offset)
		if encoding == 128 {
			got = append(got, chunksOfSpan(file, data)...)
		} else if encoding != 129 {
			got = append(got, data.rest)
		}
		offset = next
	}
	block, err := blockdir.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer block.Close()
	i := 0
	for set := block.AllSeries(t.Context()); set.Next(); {
		for it := set.At().Iterator(nil); it.Next(); i++ {
			if i >= len(got) || !bytes.Equal(got[i], it.At().Chunk.Bytes()) {
				t.Fatalf("chunk %d, of %s, differs", i, set.At().Labels())
			}
		}
	}
	if want := int(block.Meta().Stats.NumChunks); i != want || len(got) != want {
		t.Errorf("read %d chunks and decoded %d, want %d", i, len(got), want)
	}
}
