package promtext

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
	"unsafe"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
)

// A plainSample is a line in the form that client libraries write: unquoted names, no escapes, single blanks, a
// decimal value and no exemplar. Both formats read such a line in the same way.
type plainSample struct {
	value float64
	stamp int64 // in the format's unit; 0 if the line has none
}

// The numbers of digits of a timestamp from 2001 to 2286.
const secondsDigits, millisecondsDigits = 10, 13

// readPlain reads a trimmed line without allocating, and leaves its labels in c.labels. It reports false for every
// other line, including the invalid ones.
func (c *converter) readPlain(line []byte) (s plainSample, ok bool) {
	rest, ok := c.readPlainSeries(line)
	if !ok || len(rest) == 0 || rest[0] != ' ' {
		return s, false
	}
	value, stamp, hasStamp := bytes.Cut(rest[1:], []byte(" "))
	if !consistsOf(value, numberByte) {
		return s, false
	}
	var err error
	s.value, err = strconv.ParseFloat(stringOf(value), 64)
	if err != nil || !hasStamp {
		return s, err == nil
	}
	digits := millisecondsDigits
	if c.OpenMetrics {
		digits = secondsDigits
	}
	if len(stamp) != digits || stamp[0] == '0' || !consistsOf(stamp, digitByte) {
		return s, false
	}
	for _, digit := range stamp {
		s.stamp = 10*s.stamp + int64(digit-'0')
	}
	return s, true
}

// readPlainSeries returns the part of a line after the series.
func (c *converter) readPlainSeries(line []byte) (rest []byte, ok bool) {
	name, rest := cutName(line, metricByte)
	if len(name) == 0 || !utf8.Valid(line) {
		return nil, false
	}
	c.labels = append(c.labels[:0], labels.Label{Name: model.MetricNameLabel, Value: stringOf(name)})
	isSorted := true
	for separator := byte('{'); len(rest) > 0 && rest[0] == separator; separator = ',' {
		name, rest = cutName(rest[1:], labelByte)
		if len(name) == 0 || !bytes.HasPrefix(rest, []byte(`="`)) {
			return nil, false
		}
		var value []byte
		value, rest, _ = bytes.Cut(rest[2:], []byte(`"`))
		if len(rest) == 0 || rest[0] != ',' && rest[0] != '}' || bytes.IndexByte(value, '\\') >= 0 {
			return nil, false
		}
		l := labels.Label{Name: stringOf(name), Value: stringOf(value)}
		l.Value = c.normalize(l)
		isSorted = isSorted && c.labels[len(c.labels)-1].Name < l.Name
		c.labels = append(c.labels, l)
		if rest[0] == '}' {
			rest = rest[1:]
			break
		}
	}
	if isSorted {
		return rest, true
	}
	slices.SortFunc(c.labels, func(a, b labels.Label) int { return strings.Compare(a.Name, b.Name) })
	for i := 1; i < len(c.labels); i++ {
		if c.labels[i-1].Name == c.labels[i].Name {
			return nil, false
		}
	}
	return rest, true
}

// plainLabel returns the value of a label of the current plain line, or "".
func (c *converter) plainLabel(name string) string {
	for _, l := range c.labels {
		if l.Name == name {
			return l.Value
		}
	}
	return ""
}

// A byteClass is a set of the roles that a byte can have.
type byteClass uint8

const (
	digitByte byteClass = 1 << iota
	numberByte
	labelByte
	metricByte
)

var byteClasses = func() (classes [256]byteClass) {
	const digits, letters = "0123456789", "_abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
	members := map[byteClass]string{digitByte: digits, numberByte: digits + ".eE+-", labelByte: digits + letters, metricByte: digits + letters + ":"}
	for class, text := range members {
		for _, b := range []byte(text) {
			classes[b] |= class
		}
	}
	return classes
}()

// prefixOf returns the length of the prefix whose bytes have a class.
func prefixOf(text []byte, class byteClass) int {
	for i, b := range text {
		if byteClasses[b]&class == 0 {
			return i
		}
	}
	return len(text)
}

func consistsOf(text []byte, class byteClass) bool { return prefixOf(text, class) == len(text) }

// cutName returns an empty name if the text starts with a digit.
func cutName(text []byte, class byteClass) (name, rest []byte) {
	n := prefixOf(text, class)
	if n > 0 && byteClasses[text[0]]&digitByte != 0 {
		n = 0
	}
	return text[:n], text[n:]
}

// stringOf returns a string that shares the memory of the body.
func stringOf(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }
