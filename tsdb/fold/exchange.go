package fold

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/prometheus/prometheus/model/labels"
)

// Members exchange a row as its labels and a list of its steps, in little-endian order. The number of a step takes two
// bytes, and is followed by the value of a series, or else by the fields of a cell.
const (
	// MaxSteps lets a step's number fit, and the results of a series with their stale markers into one chunk.
	MaxSteps = 30_000

	encodedValue = 2 + 8
	encodedCell  = 2 + cellBytes
)

var errRow = errors.New("malformed row")

// Export passes the rows to send, which must not retain their data. The table cannot be used afterwards.
func (t *Table) Export(send func(ls labels.Labels, data []byte) error) error {
	return t.shared.export(func(id identity, data []byte) error { return send(id.labels, data) })
}

// Merge adds a row that a table with the same plan has exported.
func (t *Table) Merge(ls labels.Labels, data []byte) error {
	return t.merge(identity{labels: ls}, data)
}

func (g *groups) export(send func(identity, []byte) error) error {
	var b []byte
	return g.each(func(r row) error {
		b = b[:0]
		for _, v := range r.values {
			b = appendStep(b, v.step, v.value)
		}
		for step, c := range r.cells {
			if c.count > 0 {
				b = appendStep(b, step, c.count, c.value, c.rest, c.size, c.least)
			}
		}
		return send(r.identity, b)
	})
}

func appendStep(b []byte, step int, fields ...float64) []byte {
	b = binary.LittleEndian.AppendUint16(b, uint16(step))
	for _, f := range fields {
		b = binary.LittleEndian.AppendUint64(b, math.Float64bits(f))
	}
	return b
}

// fieldOf returns the field with an index of an encoded step.
func fieldOf(b []byte, i int) float64 {
	return math.Float64frombits(binary.LittleEndian.Uint64(b[2+8*i:]))
}

// eachStep visits the encoded steps of a row, which have the given size.
func (t *Table) eachStep(data []byte, size int, visit func(step int, encoded []byte)) error {
	for next := 0; len(data) > 0; data = data[size:] {
		if len(data) < size {
			return errRow
		}
		step := int(binary.LittleEndian.Uint16(data))
		if step < next || step >= t.Steps {
			return errRow
		}
		visit(step, data)
		next = step + 1
	}
	return nil
}

func (t *Table) merge(id identity, data []byte) error {
	var buffer []byte
	key := t.GroupKey(id.labels, &buffer)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.Aggregation == 0 || t.K > 0 {
		values := make([]stepValue, 0, len(data)/encodedValue)
		err := t.eachStep(data, encodedValue, func(step int, b []byte) { values = append(values, stepValue{step, fieldOf(b, 0)}) })
		if err != nil {
			return err
		}
		return t.shared.add(key, id, values)
	}
	to, err := t.shared.groupOf(key, id)
	if err != nil {
		return err
	}
	return t.eachStep(data, encodedCell, func(step int, b []byte) {
		t.addCell(&to.cells[step], cell{fieldOf(b, 0), fieldOf(b, 1), fieldOf(b, 2), fieldOf(b, 3), fieldOf(b, 4)})
	})
}
