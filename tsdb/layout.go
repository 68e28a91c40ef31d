//go:build !slicelabels && !dedupelabels

// With the slicelabels or dedupelabels build tag, labels.Labels has a different memory layout and
// this package does not compile.

package tsdb

import (
	"unicode/utf8"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
)

// viewLabels casts canonical label bytes, which match the memory layout of labels.Labels, without
// copying. The result is valid until raw is modified or reused. It can always be compared and
// hashed, but may be iterated only if raw is known to be canonical.
func viewLabels(raw []byte) labels.Labels {
	return viewString(viewBytes(raw))
}

// viewString is like viewLabels, but for a string.
func viewString(raw string) labels.Labels { return *(*labels.Labels)(unsafe.Pointer(&raw)) }

// ViewLabels casts a string of canonically encoded labels to labels.Labels without copying.
func ViewLabels(canonical string) labels.Labels { return viewString(canonical) }

// LabelBytes returns the canonical encoding of ls. The result shares memory with ls and must not be
// modified.
func LabelBytes(ls labels.Labels) []byte {
	raw := *(*string)(unsafe.Pointer(&ls))
	return unsafe.Slice(unsafe.StringData(raw), len(raw))
}

// LabelsBefore returns the number of bytes in the canonical encoding of ls that belong to labels
// whose names sort before name.
func LabelsBefore(ls labels.Labels, name string) int {
	all := *(*string)(unsafe.Pointer(&ls))
	rest := all
	for {
		next, tail, ok := cutString(rest)
		if !ok || next >= name {
			return len(all) - len(rest)
		}
		_, rest, _ = cutString(tail)
	}
}

// firstLabel returns a label set that contains only the first label of ls and shares its memory.
func firstLabel(ls labels.Labels) labels.Labels {
	all := *(*string)(unsafe.Pointer(&ls))
	_, rest, _ := cutString(all)
	_, rest, _ = cutString(rest)
	return viewString(all[:len(all)-len(rest)])
}

// keepLabels validates raw and returns labels that the TSDB may retain; ok is false if raw is not
// canonical. Only new series need this check, because known series are found by comparing all
// bytes.
func keepLabels(raw string) (ls labels.Labels, ok bool) {
	if !canonical(raw) {
		return labels.EmptyLabels(), false
	}
	return viewString(raw), true
}

// canonical reports whether raw encodes at least one label, with strictly ascending names and with
// names and values that are non-empty and valid UTF-8.
func canonical(raw string) bool {
	last := ""
	for rest := raw; rest != ""; {
		name, tail, ok := cutString(rest)
		if !ok || name <= last || !utf8.ValidString(name) {
			return false
		}
		value, tail, ok := cutString(tail)
		if !ok || value == "" || !utf8.ValidString(value) {
			return false
		}
		last, rest = name, tail
	}
	return raw != ""
}

// cutString splits a length-prefixed string off the front of s.
func cutString(s string) (head, tail string, ok bool) {
	if s == "" {
		return "", "", false
	}
	n, at := int(s[0]), 1
	if n == 255 {
		if len(s) < 4 {
			return "", "", false
		}
		n, at = int(s[1])|int(s[2])<<8|int(s[3])<<16, 4
		if n < 255 {
			return "", "", false // a length below 255 must be encoded in one byte
		}
	}
	if len(s)-at < n {
		return "", "", false
	}
	return s[at : at+n], s[at+n:], true
}

// viewBytes returns a string that is valid while raw is unchanged.
func viewBytes(raw []byte) string { return unsafe.String(unsafe.SliceData(raw), len(raw)) }
