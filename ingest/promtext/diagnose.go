package promtext

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strconv"

	"github.com/muster-metrics/muster/ingest/wire"
)

const newlineAdvice = "the body has no newline: curl's -d removes newlines, so send a file with --data-binary"

// checkBody returns an error for a body that would succeed without storing the samples that its sender meant to write.
func checkBody(body []byte) error {
	text := bytes.TrimSpace(bytes.TrimPrefix(body, []byte(byteOrderMark)))
	switch {
	case len(text) == 0:
		return errors.New("the body is empty; check the file or the command that produces it")
	case text[0] == '#' && string(text) != eofLine && bytes.IndexByte(body, '\n') < 0:
		return errors.New("line 1 is a comment, and " + newlineAdvice)
	case text[0] == '#' && isFlattened(text):
		return errors.New("the body is one comment that seems to contain samples; end each line with a newline, and quote shell variables")
	}
	return nil
}

// sampleEnd matches the value and the timestamp of the last sample of a flattened file.
const sampleEnd = `(?:[ \t]+(?:[-+]?[\d.]+(?:[eE][-+]?\d+)?|NaN|[-+]?Inf)){1,2}(?:\s|\\[rn]|# EOF)*$`

var (
	// joinedSample matches a final sample that follows another HELP or TYPE line, follows a carriage return or a
	// literal \n, or has labels.
	joinedSample = regexp.MustCompile(`(?:.# (?:HELP|TYPE) .*|(?:\r|\\n)[\w:]+|\{.*",?\})` + sampleEnd)
	// helpWithSample captures the name of a HELP line, and the name of a sample at its end.
	helpWithSample = regexp.MustCompile(`^# HELP (\S+) (?:.* )?([a-zA-Z_:][\w:]*)` + sampleEnd)
)

// isFlattened reports whether a text that starts with a comment is a file that has lost its newlines.
// A comment that merely ends with a number is not.
func isFlattened(text []byte) bool {
	line, _ := cutEOF(text)
	line = bytes.TrimSpace(line)
	if len(line) > maxLineBytes || bytes.IndexByte(line, '\n') >= 0 {
		return false
	}
	names := helpWithSample.FindSubmatch(line)
	return names != nil && bytes.Equal(names[1], names[2]) || joinedSample.Match(line)
}

// withNewlineAdvice adds a likely cause to the error for a body that consists of one line.
func withNewlineAdvice(body []byte, err error) error {
	if bytes.IndexByte(body, '\n') >= 0 {
		return err
	}
	return fmt.Errorf("%w; %s", err, newlineAdvice)
}

// badLine returns the error for the current line. It shortens the cause, which may quote the line.
func (c *converter) badLine(cause error) error {
	format := "Prometheus' text format"
	if c.OpenMetrics {
		format = "OpenMetrics"
	}
	return fmt.Errorf("%w: line %d, read as %s: %.300s", wire.ErrFraming, c.number, format, cause.Error())
}

// explain returns the error for a line that the parser has refused, and names well-known mistakes.
func (c *converter) explain(line []byte, err error) error {
	end := bytes.LastIndexByte(line, '}') + 1
	if end == 0 {
		end = max(bytes.IndexAny(line, " \t"), 0)
	}
	wrongUnit := c.checkUnit(line[end:])
	switch {
	case c.OpenMetrics || line[0] == '#':
	case bytes.Contains(line, []byte(" # {")):
		return c.badLine(fmt.Errorf("exemplars need OpenMetrics, which ends with %q: %w", eofLine, err))
	case wrongUnit != nil: // the parser refuses fractions of seconds
		return c.badLine(wrongUnit)
	}
	return withNewlineAdvice(c.body, c.badLine(err))
}

// checkUnit returns an error if a timestamp is not in the format's unit. rest is the part of a line
// after the series.
func (c *converter) checkUnit(rest []byte) error {
	stamp := secondField(rest)
	want := "milliseconds"
	if c.OpenMetrics {
		want = "seconds"
	}
	found := unitOf(stamp)
	if found == "" || found == want {
		return nil
	}
	return fmt.Errorf("the timestamp %.40s seems to be in %s, but this format needs %s; convert it, or omit it to use the current time", stamp, found, want)
}

func secondField(text []byte) []byte {
	n := 0
	for field := range bytes.FieldsSeq(text) {
		n++
		if n == 2 {
			return field
		}
	}
	return nil
}

// unitOf returns the unit in which a Unix timestamp lies between the years 1973 and 5138, or "".
// No tenant accepts samples outside of those years.
func unitOf(stamp []byte) string {
	n, err := strconv.ParseFloat(string(stamp), 64)
	if err != nil {
		return ""
	}
	from := 1e8
	for _, unit := range []string{"seconds", "milliseconds", "microseconds", "nanoseconds"} {
		if n >= from && n < from*1000 {
			return unit
		}
		from *= 1000
	}
	return ""
}
