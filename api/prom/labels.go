package prom

import (
	"errors"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/tsdb"
)

// longLength is the first byte of the length of a string of 255 bytes or more.
//
// Labels are sent in canonical form: for each label its name and value, each after its length.
// The length is one byte, or 255 and three bytes in little-endian order. Package ingest sends
// and package tsdb stores the same bytes.
const longLength = 255

var errLabels = errors.New("malformed label bytes")

// labelsOf decodes canonical bytes and copies them.
func labelsOf(b []byte) (labels.Labels, error) { return viewLabels(string(b)) }

// viewLabels checks canonical bytes, and returns labels that use their memory.
func viewLabels(all string) (labels.Labels, error) {
	before := ""
	for rest := all; len(rest) > 0; {
		name, tail, ok := cutString(rest)
		if !ok {
			return labels.EmptyLabels(), errLabels
		}
		_, tail, ok = cutString(tail)
		if !ok || name <= before {
			return labels.EmptyLabels(), errLabels
		}
		before, rest = name, tail
	}
	return tsdb.ViewLabels(all), nil
}

func cutString(s string) (first, rest string, ok bool) {
	if len(s) == 0 {
		return "", "", false
	}
	n, at := int(s[0]), 1
	if n == longLength {
		if len(s) < 4 {
			return "", "", false
		}
		if n, at = int(s[1])|int(s[2])<<8|int(s[3])<<16, 4; n < longLength {
			return "", "", false
		}
	}
	if len(s)-at < n {
		return "", "", false
	}
	return s[at : at+n], s[at+n:], true
}
