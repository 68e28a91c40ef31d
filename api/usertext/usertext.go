// Package usertext reads files and request bodies as people save them: editors on Windows
// write a byte-order mark, or UTF-16. All YAML, JSON and PEM files and all typed values are read here,
// so that each is either read correctly or refused.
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

// Decode returns a text as UTF-8, without its byte-order mark.
func Decode(raw []byte) ([]byte, error) {
	text := raw
	if marked(raw) {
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

// marked reports whether a text begins with the byte-order mark of UTF-8 or UTF-16.
func marked(raw []byte) bool {
	return bytes.HasPrefix(raw, []byte("\xef\xbb\xbf")) || bytes.HasPrefix(raw, []byte("\xff\xfe")) || bytes.HasPrefix(raw, []byte("\xfe\xff"))
}
