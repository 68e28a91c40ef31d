// Package field encodes and decodes protobuf fields without the generated types, which need several
// allocations per series and are too slow for large messages.
package field

import (
	"encoding/binary"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Number is a protobuf field number.
type Number = protowire.Number

// AppendVarint appends an integer or enum field.
func AppendVarint(b []byte, n Number, v uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, n, protowire.VarintType), v)
}

// AppendBytes appends a bytes, string or embedded message field.
func AppendBytes[T []byte | string](b []byte, n Number, v T) []byte {
	return append(protowire.AppendVarint(protowire.AppendTag(b, n, protowire.BytesType), uint64(len(v))), v...)
}

// AppendPair appends an embedded message with the string fields 1 and 2, such as a label.
func AppendPair(b []byte, n Number, first, second string) []byte {
	const bytesType, oneByte = byte(protowire.BytesType), 1 << 7
	if size := 4 + len(first) + len(second); size < oneByte && n < oneByte>>3 { // fast path for one-byte lengths, which covers most labels
		b = append(append(b, byte(n)<<3|bytesType, byte(size), 1<<3|bytesType, byte(len(first))), first...)
		return append(append(b, 2<<3|bytesType, byte(len(second))), second...)
	}
	size := 2 + protowire.SizeBytes(len(first)) + protowire.SizeBytes(len(second))
	b = protowire.AppendVarint(protowire.AppendTag(b, n, protowire.BytesType), uint64(size))
	return AppendBytes(AppendBytes(b, 1, first), 2, second)
}

// HeadRoom is the maximum size of a field's tag and length, in bytes.
const HeadRoom = binary.MaxVarintLen32 + binary.MaxVarintLen64

// Enclose wraps the encoded message at b[HeadRoom:] as protobuf field number n, by writing the tag
// and length into the unused bytes before it. It does not copy the message.
func Enclose(b []byte, n Number) []byte {
	size := uint64(len(b) - HeadRoom)
	b = b[HeadRoom-protowire.SizeTag(n)-protowire.SizeVarint(size):]
	protowire.AppendVarint(protowire.AppendTag(b[:0], n, protowire.BytesType), size)
	return b
}

// Encoded attaches already encoded protobuf fields to an empty message, so that marshalling the
// message yields exactly those bytes. It returns the message and does not copy the bytes.
func Encoded[M proto.Message](empty M, fields []byte) M {
	empty.ProtoReflect().SetUnknown(fields)
	return empty
}

// Each invokes the callback for each field of an encoded protobuf message, passing the field's
// number and its varint or bytes value.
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
