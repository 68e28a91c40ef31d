package usertext

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/alecthomas/units"
)

// The functions below parse user-typed values. All flags, files and requests use them, so that the
// same text has the same meaning everywhere.

// Number parses an integer such as 100, 0100, 1_000, 500k, 1.5M or 0x64. A leading zero does not
// mean octal.
func Number(text string) (int64, error) {
	digits, base := ungrouped(text), 0
	if decimal.MatchString(digits) {
		base = 10 // with base 0, a leading zero would mean octal
	}
	if n, err := strconv.ParseInt(digits, base, 64); err == nil {
		return n, nil
	}
	n, err := Amount(text)
	if err != nil || n != math.Trunc(n) || math.Abs(n) > 1<<53 {
		return 0, fmt.Errorf("%q: want a whole number", text)
	}
	return int64(n), nil
}

// Amount parses a number that may have a fraction, such as 0.5, 500k, 10M or 1G.
func Amount(text string) (float64, error) {
	digits := ungrouped(text)
	if ambiguousDot.MatchString(digits) {
		return 0, fmt.Errorf("%q: want a number without a dot as thousands separator", text)
	}
	if i := len(digits) - 1; i > 0 {
		if at := strings.IndexByte("kKMG", digits[i]); at >= 0 {
			digits = digits[:i] + []string{"e3", "e3", "e6", "e9"}[at] // use an exponent: in floating point, 1.1 * 1000 is not exactly 1100
		}
	}
	n, err := strconv.ParseFloat(digits, 64)
	if err != nil || math.IsNaN(n) || math.IsInf(n, 0) {
		return 0, fmt.Errorf("%q: want a number such as 500k, 10M or 1G", text)
	}
	return n, nil
}

// Size parses a number of bytes: 8GiB, 8GB, 8Gi and 8G as in Kubernetes, or 8589934592.
func Size(text string) (int64, error) {
	compact := strings.ReplaceAll(strings.ToUpper(withoutBlanks(text)), "I", "i")
	n, err := Number(compact)
	if err != nil && !endsInDigit.MatchString(compact) && !ambiguousDot.MatchString(compact) { // a size without a unit must be an integer
		if n, err = units.ParseStrictBytes(compact); err != nil {
			n, err = units.ParseStrictBytes(compact + "B")
		}
	}
	if tooSmall := n == 0 && strings.ContainsAny(compact, "123456789"); err != nil || n < 0 || tooSmall {
		return 0, fmt.Errorf("%q: want a size such as 32MiB", text)
	}
	return n, nil
}

// Duration parses a duration in Prometheus or Go syntax: 15d, 1h30m or 1.5h. It rejects non-zero
// durations below a millisecond, because most durations are stored in milliseconds and 0 often
// means unlimited.
func Duration(text string) (time.Duration, error) {
	d, err := time.ParseDuration(longUnit.ReplaceAllStringFunc(withoutBlanks(text), inSeconds))
	if err != nil || ambiguousDot.MatchString(withoutBlanks(text)) {
		return 0, fmt.Errorf("%q: want a duration with its unit, such as 30s, 5m or 15d", text)
	}
	if d != 0 && d.Abs() < time.Millisecond {
		return 0, fmt.Errorf("%q: want a duration of at least 1ms", text)
	}
	return d, nil
}

// longUnit matches a number of days, weeks or years, which time.ParseDuration does not support.
var longUnit = regexp.MustCompile(`[0-9.]+[dwy]`)

func inSeconds(part string) string {
	last := len(part) - 1
	n, err := strconv.ParseFloat(part[:last], 64)
	if err != nil {
		return part
	}
	days := map[byte]float64{'d': 1, 'w': 7, 'y': 365}[part[last]]
	return strconv.FormatFloat(n*days*24*60*60, 'f', 3, 64) + "s"
}

// Share parses a fraction from 0 to 1, written as 0.1 or 10%.
func Share(text string) (float64, error) {
	digits, percent := strings.CutSuffix(withoutBlanks(text), "%")
	n, err := strconv.ParseFloat(digits, 64)
	if percent {
		n /= 100
	}
	if err != nil || !(n >= 0 && n <= 1) { // the negated form also rejects NaN
		return 0, fmt.Errorf("%q: want a number from 0 to 1, or a percentage", text)
	}
	return n, nil
}

// Bool parses true/false, yes/no, on/off and 1/0, ignoring case.
func Bool(text string) (value, ok bool) {
	switch strings.ToLower(strings.TrimSpace(text)) {
	case "true", "yes", "on", "1":
		return true, true
	case "false", "no", "off", "0":
		return false, true
	}
	return false, false
}

var (
	decimal     = regexp.MustCompile(`^[-+]?[0-9]+$`)
	endsInDigit = regexp.MustCompile(`[0-9.]$`)
	// ambiguousDot matches numbers whose dot could be a thousands separator in many locales: 1.500,
	// 1.500B, and 1.000 followed by any unit except seconds, which programs commonly print that
	// way.
	ambiguousDot = regexp.MustCompile(`^[-+]?[1-9][0-9]{0,2}\.([0-9]{3}B?$|000[^0-9s])`)
	sizeName     = regexp.MustCompile(`(^|[-_.])(bytes|size|length)([-_.]|$)`)
)

// NumberOf parses the integer value of the named field or flag. If the name denotes a byte count,
// such as part_size or request-bytes, the value may have a size unit.
func NumberOf(name, text string) (int64, error) {
	n, err := Number(text)
	if err != nil && sizeName.MatchString(name) {
		return Size(text)
	}
	return n, err
}

func withoutBlanks(text string) string { return strings.Join(strings.Fields(ungrouped(text)), "") }

// ungrouped removes surrounding whitespace and the underscores between digits.
func ungrouped(text string) string {
	text = strings.TrimSpace(text)
	if !strings.Contains(text, "_") {
		return text
	}
	isDigit := func(i int) bool { return i >= 0 && i < len(text) && text[i] >= '0' && text[i] <= '9' }
	var b strings.Builder
	for i := range len(text) {
		if text[i] != '_' || !isDigit(i-1) || !isDigit(i+1) {
			b.WriteByte(text[i])
		}
	}
	return b.String()
}

// Token cleans up a token copied from a terminal or document by removing quotes, whitespace and
// unprintable characters, none of which occur in tokens.
func Token(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || !unicode.IsPrint(r) || isQuote(r) {
			return -1
		}
		return r
	}, text)
}

// Word removes surrounding whitespace and quotes from a single-line value, such as a name, address
// or path. Multi-line text is returned unchanged.
func Word(text string) string {
	word := strings.TrimSpace(text)
	if strings.ContainsAny(word, "\r\n") {
		return text
	}
	first, _ := utf8.DecodeRuneInString(word)
	last, _ := utf8.DecodeLastRuneInString(word)
	inner := strings.TrimFunc(word, isQuote)
	if isQuote(first) && isQuote(last) && inner != "" && !strings.ContainsFunc(inner, isQuote) {
		return inner
	}
	return word
}

func isQuote(r rune) bool { return unicode.Is(unicode.Quotation_Mark, r) || r == '`' }
