// Package field writes and reads the fields of protobuf messages without the generated types. Messages
// with many series use it: those types take several allocations for each series.
package field

import (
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
