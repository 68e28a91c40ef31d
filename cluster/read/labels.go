package read

import (
	"errors"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/muster-metrics/muster/tsdb"
)

// longLength is the length prefix that marks a string of 255 bytes or more.
//
// Labels are sent in canonical form: the name and the value of each label, each preceded by its
// length. A length is one byte, or 255 followed by three bytes in little-endian order. Packages
// ingest and tsdb use the same encoding.
const longLength = 255

var errLabels = errors.New("malformed label bytes")

// LabelsOf decodes labels in canonical form into a copy.
func LabelsOf(b []byte) (labels.Labels, error) { return viewLabels(string(b)) }

// viewLabels validates labels in canonical form, and returns labels that share the input's memory.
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
