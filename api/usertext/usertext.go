// Package usertext parses user-supplied files, request bodies and values. It tolerates common
// variations, such as the byte-order marks and UTF-16 that Windows editors write. All YAML, JSON
// and PEM files and all typed values are parsed here, so that each input is either interpreted
// correctly or rejected.
package usertext

import (
	"bytes"
	"fmt"
	"os"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ReadFile reads a text file in UTF-8 or, with a byte-order mark, in UTF-16.
func ReadFile(name string) ([]byte, error) {
	raw, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	text, err := Decode(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return text, nil
}

// Decode converts text to UTF-8 and removes its byte-order mark.
func Decode(raw []byte) ([]byte, error) {
	text := raw
	if hasBOM(raw) {
		var err error
		if text, _, err = transform.Bytes(unicode.BOMOverride(transform.Nop), raw); err != nil {
			return nil, err
		}
	}
	if utf8.Valid(text) {
		return text, nil
	}
	line := 1
	for rest := text; ; line++ {
		one, after, _ := bytes.Cut(rest, []byte("\n"))
		if !utf8.Valid(one) {
			return nil, fmt.Errorf("line %d is not UTF-8: save it as UTF-8", line)
		}
		rest = after
	}
}

// hasBOM reports whether raw starts with a UTF-8 or UTF-16 byte-order mark.
func hasBOM(raw []byte) bool {
	return bytes.HasPrefix(raw, []byte("\xef\xbb\xbf")) || bytes.HasPrefix(raw, []byte("\xff\xfe")) || bytes.HasPrefix(raw, []byte("\xfe\xff"))
}
