package admit

import (
	"bytes"
	"errors"
	"fmt"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/muster-metrics/muster/ingest/wire"
)

// magicBytes lists the magic bytes of the compression formats that senders use.
var magicBytes = []struct {
	of    Compression // the compression format; Identity if muster does not support it
	bytes string
	name  string
}{
	{Identity, "\xff\x06\x00\x00sNaPpY", "snappy's framed format, which is for streams"},
	{Identity, "\x82SNAPPY\x00", "the stream format of snappy-java"},
	{Gzipped, "\x1f\x8b", "gzip"},
	{Zstandard, "\x28\xb5\x2f\xfd", "zstd"},
}

var encodingNames = map[Compression]string{SnappyBlock: "snappy's block format", Gzipped: "gzip", Zstandard: "zstd"}

// guessFormat guesses the actual format of a malformed body, and returns its description and
// compression. The description is "" if the format is not recognized.
func guessFormat(body []byte) (name string, of Compression) {
	for _, f := range magicBytes {
		if bytes.HasPrefix(body, []byte(f.bytes)) {
			return f.name, f.of
		}
	}
	if begin := body[:min(len(body), 40)]; isText(begin) {
		return fmt.Sprintf("text: %q", begin), Identity
	}
	return "", Identity
}

// DetectCompression returns Gzipped or Zstandard if a body starts with that format's magic bytes,
// and otherwise Identity.
func DetectCompression(body []byte) Compression {
	_, of := guessFormat(body)
	return of
}

// isText reports whether b, a prefix of a body, is printable text. b may end in the middle of a
// character.
func isText(b []byte) bool {
	for rest := b; len(rest) > 0; {
		r, n := utf8.DecodeRune(rest)
		if r == utf8.RuneError && n == 1 {
			return len(rest) < len(b) && !utf8.FullRune(rest)
		}
		if !unicode.IsPrint(r) && !unicode.IsSpace(r) && r != '\ufeff' {
			return false
		}
		rest = rest[n:]
	}
	return len(b) > 0
}

// notDecompressed returns the error for a body that cannot be decompressed. If possible, the error
// names the format that was found instead of the declared encoding.
func notDecompressed(c Compression, body []byte, err error) error {
	found, of := guessFormat(body)
	switch {
	case encodingNames[c] == "", found != "" && of == c:
		return err
	case len(body) == 0:
		found = "an empty body"
	case found == "" && isMessage(body):
		found = "protobuf without compression"
	case found == "" && errors.Is(err, wire.ErrFraming):
		found = "another format or a truncated body"
	case found == "":
		return err
	}
	return fmt.Errorf("%w: want %s, found %s", wire.ErrFraming, encodingNames[c], found)
}

// isMessage reports whether a body is a sequence of well-formed protobuf fields.
func isMessage(body []byte) bool {
	for len(body) > 0 {
		_, _, n := protowire.ConsumeField(body)
		if n < 0 {
			return false
		}
		body = body[n:]
	}
	return true
}

// NotDecoded adds the apparent format of a decompressed body to the error from decoding it.
func NotDecoded(body []byte, json bool, err error) error {
	found, of := guessFormat(body)
	want := "protobuf"
	if json {
		want = "JSON"
	}
	if !errors.Is(err, wire.ErrFraming) || found == "" || json && of == Identity {
		return err
	}
	return fmt.Errorf("%w: want %s, found %s", err, want, found)
}
