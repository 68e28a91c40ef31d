//go:build !slicelabels && !dedupelabels

// With these tags Prometheus has other labels.Labels, and this package does not compile.

package tsdb

import (
	"unicode/utf8"
	"unsafe"

	"github.com/prometheus/prometheus/model/labels"
)

// viewLabels casts the canonical form, which labels.Labels has in memory. The result is valid as
// long as raw is neither changed nor reused. It may be compared and hashed. Only labels in
// canonical form may be read one by one.
func viewLabels(raw []byte) labels.Labels {
	return viewString(unsafe.String(unsafe.SliceData(raw), len(raw)))
}

// viewString is viewLabels of a string.
func viewString(raw string) labels.Labels { return *(*labels.Labels)(unsafe.Pointer(&raw)) }

// ViewLabels casts a string in canonical form, which labels.Labels has in memory.
func ViewLabels(canonical string) labels.Labels { return viewString(canonical) }

// LabelBytes gives labels in canonical form. They are the labels' own memory and must not be changed.
func LabelBytes(ls labels.Labels) []byte {
	raw := *(*string)(unsafe.Pointer(&ls))
	return unsafe.Slice(unsafe.StringData(raw), len(raw))
}

// LabelsBefore says how many bytes of the canonical form are labels whose names sort before name.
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

// firstLabel gives the first label alone, in the memory of all.
func firstLabel(ls labels.Labels) labels.Labels {
	all := *(*string)(unsafe.Pointer(&ls))
	_, rest, _ := cutString(all)
	_, rest, _ = cutString(rest)
	return viewString(all[:len(all)-len(rest)])
}

// keepLabels gives labels that the TSDB may keep; ok is false if raw is not canonical. Only
// new series need that check, because known ones are found by comparing all bytes.
func keepLabels(raw string) (ls labels.Labels, ok bool) {
	if !canonical(raw) {
		return labels.EmptyLabels(), false
	}
	return viewString(raw), true
}

// canonical reports whether raw is a sequence of names and values in which names ascend,
// nothing is empty, all is UTF-8, and there is at least one pair.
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

// cutString takes a string with its length from the front of s.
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
			return "", "", false // a short length has to be encoded in one byte
		}
	}
	if len(s)-at < n {
		return "", "", false
	}
	return s[at : at+n], s[at+n:], true
}
