package wire

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

// ErrFraming means that a body is not the expected protobuf message.
var ErrFraming = errors.New("malformed body")

// Protobuf wire types.
const (
	wireVarint  = 0
	wireFixed64 = 1
	wireBytes   = 2
	wireGroup   = 3
	wireEnd     = 4
	wireFixed32 = 5
)

// fields iterates over the fields of a protobuf message. Like Prometheus' decoder, it accepts any
// field order, unknown fields, and non-minimal varints.
type fields struct {
	b   []byte
	end int // offset in the request body at which this message ends
	err error

	number int32
	wire   int
	value  uint64 // value of a wireVarint or wireFixed64 field
	bytes  []byte // value of a wireBytes field
}

// next advances to the next field. It returns false at the end and after an error.
func (f *fields) next() bool {
	if f.err != nil || len(f.b) == 0 {
		return false
	}
	tag, ok := f.varint()
	if !ok {
		return false
	}
	f.number, f.wire = int32(tag>>3), int(tag&7)
	if f.number <= 0 {
		return f.fail("illegal field number")
	}
	switch f.wire {
	case wireVarint:
		f.value, ok = f.varint()
		return ok
	case wireFixed64:
		return f.fixed64()
	case wireFixed32:
		return f.skip(4)
	case wireBytes:
		f.bytes, ok = f.span()
		return ok
	case wireGroup:
		return f.group()
	default:
		return f.fail("illegal wire type")
	}
}

// sub returns the fields of a nested message.
func (f *fields) sub() fields { return fields{b: f.bytes, end: f.end - len(f.b)} }

// expect reports whether the field has the wire type, and sets err if not.
func (f *fields) expect(wire int) bool {
	return f.wire == wire || f.fail("unexpected wire type")
}

// The methods double, int32 and zigzag32 convert the value of the current protobuf field. As in
// protobuf, 32-bit types use the low bits.
func (f *fields) double() float64 { return math.Float64frombits(f.value) }
func (f *fields) int32() int32    { return int32(uint32(f.value)) }
func (f *fields) zigzag32() int32 { return int32(uint32(f.value)>>1) ^ -int32(f.value&1) }

// numbers passes each element of a repeated numeric protobuf field, packed or not, to
// the callback.
func (f *fields) numbers(wire int, take func(uint64)) {
	if f.wire == wire {
		take(f.value)
		return
	}
	if !f.expect(wireBytes) {
		return
	}
	in := f.sub()
	for len(in.b) > 0 {
		if wire == wireVarint {
			in.value, _ = in.varint()
		} else {
			in.fixed64()
		}
		if in.err != nil {
			f.fail("truncated packed field")
			return
		}
		take(in.value)
	}
}

func (f *fields) varint() (uint64, bool) {
	var v uint64
	for i := range 10 {
		if i >= len(f.b) {
			return 0, f.fail("truncated field")
		}
		c := f.b[i]
		v |= uint64(c&0x7f) << (7 * i)
		if c < 0x80 {
			f.b = f.b[i+1:]
			return v, true
		}
	}
	return 0, f.fail("varint too long")
}

func (f *fields) span() ([]byte, bool) {
	n, ok := f.varint()
	if !ok {
		return nil, false
	}
	if n > uint64(len(f.b)) {
		return nil, f.fail("truncated field")
	}
	s := f.b[:n:n]
	f.b = f.b[n:]
	return s, true
}

func (f *fields) fixed64() bool {
	if len(f.b) < 8 {
		return f.fail("truncated field")
	}
	f.value = binary.LittleEndian.Uint64(f.b)
	f.b = f.b[8:]
	return true
}

func (f *fields) skip(n int) bool {
	if len(f.b) < n {
		return f.fail("truncated field")
	}
	f.b = f.b[n:]
	return true
}

// group skips a protobuf group. It does not recurse, so deeply nested groups cannot
// exhaust the stack.
func (f *fields) group() bool {
	for depth := 1; depth > 0; {
		tag, ok := f.varint()
		if !ok {
			return false
		}
		switch int(tag & 7) {
		case wireVarint:
			_, ok = f.varint()
		case wireFixed64:
			ok = f.skip(8)
		case wireBytes:
			_, ok = f.span()
		case wireGroup:
			depth++
		case wireEnd:
			depth--
		case wireFixed32:
			ok = f.skip(4)
		default:
			ok = f.fail("illegal wire type")
		}
		if !ok {
			return false
		}
	}
	f.wire = wireGroup
	return true
}

// varintEnd returns where the varint at the start of b ends.
func varintEnd(b []byte) int {
	for i, c := range b {
		if c < 0x80 {
			return i + 1
		}
	}
	return len(b)
}

// malformed returns an ErrFraming that describes the problem and its byte offset in the body.
func malformed(at int, format string, args ...any) error {
	return fmt.Errorf("%w: %s at byte %d", ErrFraming, fmt.Sprintf(format, args...), at)
}

func (f *fields) fail(what string) bool {
	if f.err == nil {
		f.err = malformed(f.end-len(f.b), "%s", what)
	}
	return false
}
