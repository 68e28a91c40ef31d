package usertext

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// TimeForms lists the formats that Time accepts.
const TimeForms = "now, now-1h, 2026-12-20T10:00:00Z, 2026-12-20 10:00 (local time), or Unix time in seconds or milliseconds"

// Time parses a time in any of the formats listed in TimeForms.
func Time(text string, now time.Time) (time.Time, error) {
	text = strings.TrimSpace(text)
	if text == "now" {
		return now, nil
	}
	if ago, ok := strings.CutPrefix(text, "now-"); ok {
		if d, err := Duration(ago); err == nil {
			return now.Add(-d), nil
		}
	}
	if at, ok := unixTime(text); ok {
		return at, nil
	}
	for _, form := range []string{time.RFC3339Nano, "2006-01-02 15:04:05Z07:00", "2006-01-02T15:04:05", "2006-01-02 15:04:05", "2006-01-02T15:04", "2006-01-02 15:04", time.DateOnly} {
		if t, err := time.ParseInLocation(form, text, time.Local); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("%q: want %s", text, TimeForms)
}

func unixTime(text string) (_ time.Time, ok bool) {
	n, err := strconv.ParseFloat(strings.TrimSpace(text), 64)
	if err != nil || math.IsNaN(n) || n < 0 || n >= 1e15 {
		return time.Time{}, false
	}
	if n >= 1e11 { // assume milliseconds: 1e11 is the year 5138 in seconds, but 1973 in milliseconds
		n /= 1000
	}
	return time.UnixMilli(int64(math.Round(n * 1000))), true
}

// minUnixYear separates Unix times from numbers such as 2026 and 20261220, which mean 1970.
const minUnixYear = 1990

// CheckUnixTime returns an error for a number that is probably a date without separators, because it is a Unix time long
// ago or far ahead. It accepts 0, and any text that is not a number.
func CheckUnixTime(text string, now time.Time) error {
	at, ok := unixTime(text)
	if !ok || at.UnixMilli() == 0 || (at.Year() >= minUnixYear && at.Year() <= now.Year()+1) {
		return nil
	}
	return fmt.Errorf("%s is the Unix time %s: write a date such as 2026-12-20", text, at.UTC().Format(time.RFC3339Nano))
}

// Scale is the usual length of a duration, which determines whether its minutes may have been meant as months.
type Scale int

const (
	// Short is for timeouts, intervals and the range of a query. Only minutes beside weeks or years are suspect.
	Short Scale = iota
	// AnyLength is for lifetimes and ranges of history. Usual numbers of months, such as 6m and 18m, are suspect too.
	AnyLength
	// Long is for retentions. All durations in minutes or below an hour are suspect.
	Long
)

var onlyMinutes = regexp.MustCompile(`^[0-9._\s]+m\s*$`)

// CheckDuration returns an error for a duration whose unit m was probably meant as months. Callers report it as a
// warning. It accepts invalid durations, which Duration refuses.
func CheckDuration(text string, scale Scale) error {
	const day = 24 * time.Hour
	d, _ := Duration(text)
	if rest := d % day; d >= 7*day && rest > 0 && rest < time.Hour && rest%time.Minute == 0 {
		days, minutes := int64(d/day), int64(rest/time.Minute)
		whole := fmt.Sprintf("%dd", days)
		if days%365 == 0 {
			whole = fmt.Sprintf("%dy", days/365)
		}
		return fmt.Errorf("%s%dm ends in minutes, not months; for months, write %dd", whole, minutes, days+30*minutes)
	}
	inMinutes := onlyMinutes.MatchString(text) || d < time.Hour
	// People count minutes in fives, and months in quarters.
	isQuarters := d < time.Hour && d%(3*time.Minute) == 0 && d%(5*time.Minute) != 0
	if d >= time.Minute && ((scale == Long && inMinutes) || (scale == AnyLength && isQuarters)) {
		return fmt.Errorf("%sm is in minutes, not months; for months, write %.0fd", strconv.FormatFloat(d.Minutes(), 'g', 6, 64), d.Minutes()*30)
	}
	return nil
}

// CheckTime returns an error for a time that is probably not the intended one. Callers report it as a warning. The scale
// applies to the duration in a time such as now-6m.
func CheckTime(text string, now time.Time, scale Scale) error {
	ago, isRelative := strings.CutPrefix(strings.TrimSpace(text), "now-")
	if !isRelative {
		return CheckUnixTime(text, now)
	}
	if err := CheckDuration(ago, scale); err != nil {
		return fmt.Errorf("%s: %w", text, err)
	}
	return nil
}
