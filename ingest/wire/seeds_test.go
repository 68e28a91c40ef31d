package wire

import (
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// The requests in this file are valid protobuf that no known sender produces. They seed the fuzz
// targets, because the fuzzer rarely finds them: adding a field or lengthening a number also
// changes the lengths of all enclosing messages.

// longEnum is the enum value 1 with an extra bit beyond the 32 bits that decoders keep.
const longEnum = 1<<32 | 1

// bytesField returns a length-delimited protobuf field that contains the concatenated parts.
func bytesField(number protowire.Number, parts ...[]byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), slices.Concat(parts...))
}

func varintField(number protowire.Number, v uint64) []byte {
	return protowire.AppendVarint(protowire.AppendTag(nil, number, protowire.VarintType), v)
}

// rareRequestsV1 returns unusually encoded remote write 1.0 requests.
func rareRequestsV1() [][]byte {
	label := func(name, value string) []byte {
		return bytesField(1, bytesField(1, []byte(name)), bytesField(2, []byte(value)))
	}
	name, job := label("__name__", "up"), label("job", "a")
	sample := bytesField(2, varintField(2, 7))
	exemplar := bytesField(3, varintField(3, 7), label("trace_id", "x"))
	floatCount := protowire.AppendFixed64(protowire.AppendTag(nil, 2, protowire.Fixed64Type), 0)
	return [][]byte{
		bytesField(1, sample, job, exemplar, varintField(9, 1), sample, name),                               // labels between samples, and an unknown field
		bytesField(1, name, bytesField(4, varintField(14, longEnum))),                                       // a histogram with an overlong reset hint
		bytesField(1, name, bytesField(4, floatCount, varintField(1, 0))),                                   // a histogram with two counts
		bytesField(3, varintField(1, longEnum), bytesField(2, []byte("down")), bytesField(2, []byte("up"))), // metadata with an overlong type and two names
	}
}

// rareRequestsV2 returns unusually encoded remote write 2.0 requests.
func rareRequestsV2() [][]byte {
	var symbols []byte
	for _, s := range []string{"", "__name__", "up", "job", "a", "help"} {
		symbols = append(symbols, bytesField(4, []byte(s))...)
	}
	name, job := bytesField(1, []byte{1, 2}), bytesField(1, []byte{3, 4})
	longRef := bytesField(1, binary.AppendUvarint(nil, 1<<32|1), []byte{2})
	sample := bytesField(2, varintField(2, 7))
	kind, help := varintField(1, longEnum), varintField(3, 5)
	requests := [][]byte{
		bytesField(5, name, sample, varintField(1, 3), varintField(1, 4)),     // label references spread over several fields
		bytesField(5, longRef, sample),                                        // a label reference of more than 32 bits
		bytesField(5, name, bytesField(3, varintField(14, longEnum))),         // a histogram with an overlong reset hint
		bytesField(5, name, sample, bytesField(5, kind), bytesField(5, help)), // metadata split across two fields
		bytesField(5, job, sample, bytesField(5, kind, help)),                 // metadata of a series without a name
		// truncated metadata that the next field would complete
		bytesField(5, name, sample, bytesField(5, help[:1]), bytesField(5, help[1:])),
	}
	for i, series := range requests {
		requests[i] = slices.Concat(symbols, series)
	}
	return append(requests, slices.Concat(symbols[:2], bytesField(5, name, sample), symbols[2:])) // symbols after the series
}
