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
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), raw)
	if err != nil {
		return nil, err
	}
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if !utf8.Valid(line) {
			return nil, fmt.Errorf("line %d is not UTF-8: save it as UTF-8", number)
		}
	}
	return text, nil
}
