package wire

import (
	"encoding/binary"
	"strconv"
	"strings"
	"unicode/utf8"
)

// maxString is the maximum length of a name or value in the label encoding.
const maxString = 1<<24 - 1

// appendString appends a length-prefixed label name or value.
func appendString(dst, s []byte) []byte {
	n := len(s)
	if n < 255 {
		dst = append(dst, byte(n))
	} else {
		dst = append(dst, 255, byte(n), byte(n>>8), byte(n>>16))
	}
	return append(dst, s...)
}

// nextString splits encoded labels into the first name or value and the remaining bytes. It returns
// false if the input is truncated.
func nextString(b []byte) (s, rest []byte, ok bool) {
	if len(b) == 0 {
		return nil, nil, false
	}
	n, head := int(b[0]), 1
	if n == 255 {
		if len(b) < 4 {
			return nil, nil, false
		}
		n, head = int(b[1])|int(b[2])<<8|int(b[3])<<16, 4
	}
	if n > len(b)-head {
		return nil, nil, false
	}
	return b[head : head+n], b[head+n:], true
}

// WellFormed reports whether the length prefixes in encoded labels are consistent, so that the
// bytes can safely be read as labels.Labels.
func WellFormed(labels []byte) bool {
	strings, at := 0, 0
	for at < len(labels) {
		n := int(labels[at])
		at++
		if n == 255 {
			if len(labels)-at < 3 {
				return false
			}
			n = int(labels[at]) | int(labels[at+1])<<8 | int(labels[at+2])<<16
			at += 3
		}
		at += n
		strings++
	}
	return at == len(labels) && strings&1 == 0
}

// ascii reports whether all bytes are ASCII.
func ascii(b []byte) bool {
	var or uint64
	for le := binary.LittleEndian; len(b) >= 32; b = b[32:] {
		or |= le.Uint64(b) | le.Uint64(b[8:]) | le.Uint64(b[16:]) | le.Uint64(b[24:])
	}
	for len(b) >= 8 {
		or |= binary.LittleEndian.Uint64(b)
		b = b[8:]
	}
	for _, c := range b {
		or |= uint64(c)
	}
	return or&0x8080808080808080 == 0
}

// validUTF8 reports whether every name and value is valid UTF-8.
func validUTF8(labels []byte) bool {
	if ascii(labels) {
		return true
	}
	for len(labels) > 0 {
		s, rest, ok := nextString(labels)
		if !ok || !utf8.Valid(s) {
			return false
		}
		labels = rest
	}
	return true
}

// textBytes bounds the length of a formatted series.
const textBytes = 300

// Text formats encoded labels in PromQL notation for error messages, truncating long label sets.
func Text(labels []byte) string {
	var t text
	for len(labels) > 0 {
		name, rest, ok := nextString(labels)
		if !ok {
			break
		}
		value, rest, ok := nextString(rest)
		if !ok || !t.label(name, value) {
			break
		}
		labels = rest
	}
	return t.String()
}

// text formats a label set in PromQL notation, and truncates long output.
type text struct {
	b    strings.Builder
	full bool
}

// label appends a name and value to the formatted label set. It returns false if the
// output has reached its maximum length.
func (t *text) label(name, value []byte) bool {
	if t.b.Len() == 0 {
		t.b.WriteByte('{')
	} else {
		t.b.WriteString(", ")
	}
	if t.b.Len() > textBytes {
		t.full = true
		return false
	}
	t.b.WriteString(quotedName(short(name)))
	t.b.WriteByte('=')
	t.b.WriteString(strconv.Quote(short(value)))
	return true
}

func (t *text) String() string {
	if t.b.Len() == 0 {
		return "{}"
	}
	if t.full {
		t.b.WriteString("…")
	}
	return t.b.String() + "}"
}

func short(s []byte) string {
	const most = 80
	if len(s) > most {
		return string(s[:most]) + "…"
	}
	return string(s)
}

// quotedName quotes a label name unless it is a plain identifier.
func quotedName(name string) string {
	for i := range len(name) {
		c := name[i]
		if c != '_' && (c < '0' || c > '9') && (c < 'A' || c > 'Z') && (c < 'a' || c > 'z') {
			return strconv.Quote(name)
		}
	}
	if name == "" {
		return `""`
	}
	return name
}
