// Package field writes and reads the fields of protobuf messages without the generated types. Messages
// with many series use it: those types take several allocations for each series.
package field

import (
	"encoding/binary"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Number is the number of a field in its message.
type Number = protowire.Number

// AppendVarint appends a field that is an integer or an enum.
func AppendVarint(b []byte, n Number, v uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, n, protowire.VarintType), v)
}

// AppendBytes appends a field that is bytes, a string or an encoded message.
func AppendBytes[T []byte | string](b []byte, n Number, v T) []byte {
	return append(protowire.AppendVarint(protowire.AppendTag(b, n, protowire.BytesType), uint64(len(v))), v...)
}

// AppendPair appends a field that is a message of two strings with the numbers 1 and 2, such as a label.
func AppendPair(b []byte, n Number, first, second string) []byte {
	const bytesType, oneByte = byte(protowire.BytesType), 1 << 7
	if size := 4 + len(first) + len(second); size < oneByte && n < oneByte>>3 { // as nearly all labels are
		b = append(append(b, byte(n)<<3|bytesType, byte(size), 1<<3|bytesType, byte(len(first))), first...)
		return append(append(b, 2<<3|bytesType, byte(len(second))), second...)
	}
	size := 2 + protowire.SizeBytes(len(first)) + protowire.SizeBytes(len(second))
	b = protowire.AppendVarint(protowire.AppendTag(b, n, protowire.BytesType), uint64(size))
	return AppendBytes(AppendBytes(b, 1, first), 2, second)
}

// HeadRoom is how many bytes the number and the length of a field take at most.
const HeadRoom = binary.MaxVarintLen32 + binary.MaxVarintLen64

// Enclose makes a field of the message that follows HeadRoom unused bytes in b. It does not move the message.
func Enclose(b []byte, n Number) []byte {
	size := uint64(len(b) - HeadRoom)
	b = b[HeadRoom-protowire.SizeTag(n)-protowire.SizeVarint(size):]
	protowire.AppendVarint(protowire.AppendTag(b[:0], n, protowire.BytesType), size)
	return b
}

// Encoded makes an empty message one that is sent as these fields, and returns it. It does not copy them.
func Encoded[M proto.Message](empty M, fields []byte) M {
	empty.ProtoReflect().SetUnknown(fields)
	return empty
}

// Each calls take for the fields of a message, with the integer or the bytes that each has.
func Each(b []byte, take func(n Number, varint uint64, body []byte) error) error {
	for len(b) > 0 {
		n, kind, size := protowire.ConsumeTag(b)
		if size < 0 {
			return protowire.ParseError(size)
		}
		var varint uint64
		var body []byte
		switch b = b[size:]; kind {
		case protowire.VarintType:
			varint, size = protowire.ConsumeVarint(b)
		case protowire.BytesType:
			body, size = protowire.ConsumeBytes(b)
		default:
			size = protowire.ConsumeFieldValue(n, kind, b)
		}
		if size < 0 {
			return protowire.ParseError(size)
		}
		if err := take(n, varint, body); err != nil {
			return err
		}
		b = b[size:]
	}
	return nil
}
