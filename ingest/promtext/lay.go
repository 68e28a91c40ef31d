// Package promtext converts Prometheus' text format and OpenMetrics 1.0 into series, encoded as the
// frames of package wire.
//
// Plain lines, which are nearly all, are read without Prometheus' parser (plain.go). Each other line gets its own
// instance of it. A parser of the whole body reports no line numbers, stops silently at a NUL byte, and lets a quoted
// string run over any number of lines, so its memory would have no bound.
//
// The series are the same as in a scrape with Prometheus' default settings: the le and quantile
// labels are normalized, and the _created lines of OpenMetrics are ordinary series.
//
// https://prometheus.io/docs/instrumenting/exposition_formats/
package promtext

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/exemplar"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/textparse"

	"github.com/muster-metrics/muster/ingest/wire"
)

const (
	// maxLineBytes is the length of the longest line. No series can have longer labels.
	maxLineBytes = wire.MaxLabelBytes
	// parserBytesPerByte bounds the memory for parsing a line, per byte of the line. A label can
	// take four bytes of a line, and 64 bytes in each of several growing slices.
	parserBytesPerByte = 64

	byteOrderMark = "\ufeff"
	eofLine       = "# EOF"
)

// Options holds the settings of one request.
type Options struct {
	// OpenMetrics selects that format. A final "# EOF" line selects it too.
	OpenMetrics bool
	// Now is the timestamp of lines that have none, in Unix milliseconds.
	Now int64
}

// Lay converts the lines of a decompressed body to series and adds them to the batch b, which must
// be empty. It reserves the parser's memory with lim.Grow, if that is set. It fails with
// wire.ErrFraming, wire.TooLarge or the error of lim.Grow, and b is then unusable. Samples that
// exceed the limits are counted in b.Refused.
func Lay(body []byte, o Options, lim wire.Limits, b *wire.Batch) error {
	if err := checkBody(body); err != nil {
		return fmt.Errorf("%w: %w", wire.ErrFraming, err)
	}
	if err := reserveParser(body, lim); err != nil {
		return err
	}
	lines, hasEOF := cutEOF(body)
	o.OpenMetrics = o.OpenMetrics || hasEOF
	c := converter{Options: o, layout: wire.NewLayout(lim, b), splitLabel: lim.SplitLabel, batch: b, body: body}
	c.families = families{byName: map[string]*family{}, grow: lim.Grow}
	for line := range bytes.Lines(lines) {
		c.number++
		if err := c.layLine(trimLine(line)); err != nil {
			return err
		}
	}
	if o.OpenMetrics && !hasEOF {
		return fmt.Errorf("%w: the content type is OpenMetrics, but the body ends after line %d without %q; check whether it is cut off", wire.ErrFraming, c.number, eofLine)
	}
	return c.families.finish(c.layout)
}

// reserveParser reserves the memory for parsing the longest line of a body.
func reserveParser(body []byte, lim wire.Limits) error {
	size := 0
	number := 0
	for line := range bytes.Lines(body) {
		number++
		if len(line) > maxLineBytes {
			return withNewlineAdvice(body, &wire.TooLarge{What: fmt.Sprintf("bytes in line %d", number), Limit: maxLineBytes})
		}
		size = max(size, len(line))
	}
	if lim.Grow == nil {
		return nil
	}
	_, err := lim.Grow(size * parserBytesPerByte)
	return err
}

// cutEOF returns the body without its final "# EOF" line, and reports whether it had that line.
func cutEOF(body []byte) ([]byte, bool) {
	text := bytes.TrimRight(body, " \t\r\n")
	last := bytes.LastIndexByte(text, '\n') + 1
	if string(trimLine(text[last:])) != eofLine {
		return body, false
	}
	return body[:last], true
}

// trimLine removes a line's ending, byte order mark and surrounding blanks. HELP and UNIT lines keep
// their final blanks, because OpenMetrics requires one before an empty text.
func trimLine(line []byte) []byte {
	if n := len(line); n > 1 && byteClasses[line[0]] != 0 && byteClasses[line[n-2]] != 0 && line[n-1] == '\n' {
		return line[:n-1]
	}
	line = bytes.TrimPrefix(line, []byte(byteOrderMark))
	line = bytes.TrimLeft(line, " \t")
	if bytes.HasPrefix(line, []byte("# HELP ")) || bytes.HasPrefix(line, []byte("# UNIT ")) {
		return bytes.TrimRight(line, "\r\n")
	}
	return bytes.TrimRight(line, " \t\r\n")
}

// converter holds the state of Lay between lines.
type converter struct {
	Options
	layout     *wire.Layout
	splitLabel string
	batch      *wire.Batch
	body       []byte
	number     int    // number of the current line, starting at 1
	input      []byte // the current line with a newline, which the parsers require
	builder    labels.ScratchBuilder
	labels     []labels.Label // of the current plain line
	families   families
	lastType   model.MetricType // type in the last TYPE line
}

// layLine adds the sample or the metadata of one trimmed line to the batch.
func (c *converter) layLine(line []byte) error {
	switch {
	case len(line) == 0:
		return nil
	case bytes.IndexByte(line, 0) >= 0:
		return c.badLine(errors.New("found a NUL byte; send UTF-8 text, not UTF-16 or binary data"))
	case c.OpenMetrics && string(line) == eofLine:
		return c.badLine(fmt.Errorf("%q must be the last line; send each file in its own request", eofLine))
	}
	if s, ok := c.readPlain(line); ok {
		return c.layPlain(s)
	}
	return c.parseLine(line)
}

func (c *converter) layPlain(s plainSample) error {
	t := s.stamp
	if t == 0 {
		t = c.arrival()
	} else if c.OpenMetrics {
		t *= 1000
	}
	stored := c.batch.Samples
	if err := c.layout.CheckedFloat(c.labels, t, s.value); err != nil || c.batch.Samples == stored {
		return err
	}
	return c.families.describeFor(c.layout, c.plainLabel(model.MetricNameLabel), c.plainLabel(c.splitLabel))
}

// arrival returns the timestamp for a line that has none.
func (c *converter) arrival() int64 {
	c.batch.Arrival = c.Now
	return c.Now
}

// parseLine is like layLine, with Prometheus' parser.
func (c *converter) parseLine(line []byte) error {
	p := c.newParser(line)
	entry, err := p.Next()
	if err != nil {
		return c.explain(line, err)
	}
	switch entry {
	case textparse.EntrySeries:
		return c.laySample(p, line)
	case textparse.EntryHelp:
		name, help := p.Help()
		err = c.families.open(name, len(line))
		c.families.current.help = string(help)
	case textparse.EntryType:
		name, kind := p.Type()
		err = c.families.open(name, len(line))
		c.families.current.kind = kind
		c.lastType = kind
	case textparse.EntryUnit:
		name, unit := p.Unit()
		err = c.families.open(name, len(line))
		c.families.current.unit = string(unit)
	default: // a comment
	}
	return err
}

// newParser returns a parser of one line. Its results are valid until the next call.
func (c *converter) newParser(line []byte) textparse.Parser {
	c.input = append(c.input[:0], line...)
	c.input = append(c.input, '\n')
	if c.OpenMetrics {
		return textparse.NewOpenMetricsParser(c.input, nil)
	}
	return textparse.NewPromParser(c.input, nil, false)
}

// laySample adds the parser's current sample to the batch, with its exemplar and its family's metadata.
func (c *converter) laySample(p textparse.Parser, line []byte) error {
	series, stamp, value := p.Series()
	var e exemplar.Exemplar
	hasExemplar := p.Exemplar(&e)
	// The OpenMetrics parser returns a sample even if an invalid token follows its value.
	if stamp == nil && !hasExemplar && secondField(line[len(series):]) != nil {
		return c.badLine(fmt.Errorf("only one blank and a timestamp or an exemplar may follow the value: %q", line[len(series):]))
	}
	if stamp == nil {
		stamp = new(c.arrival())
	} else if err := c.checkUnit(line[len(series):]); err != nil {
		return c.badLine(err)
	}
	ls, err := c.labelsOf(p)
	if err != nil {
		return c.badLine(err)
	}
	stored := c.batch.Samples
	if err := c.layout.Float(ls, 0, *stamp, value); err != nil || c.batch.Samples == stored {
		return err
	}
	if err := c.families.describeFor(c.layout, ls.Get(model.MetricNameLabel), c.layout.TenantOf(ls)); err != nil || !hasExemplar {
		return err
	}
	return c.layout.Exemplars(ls, *stamp, []exemplar.Exemplar{e})
}

// labelsOf returns the normalized labels of the parser's current sample.
func (c *converter) labelsOf(p textparse.Parser) (labels.Labels, error) {
	var ls labels.Labels
	p.Labels(&ls)
	if !ls.IsValid(model.UTF8Validation) {
		return ls, errors.New("a metric or label name is empty or not UTF-8")
	}
	if name, repeated := ls.HasDuplicateLabelNames(); repeated {
		return ls, fmt.Errorf("the label %.80q occurs twice", name)
	}
	c.builder.Reset()
	ls.Range(func(l labels.Label) { c.builder.Add(l.Name, c.normalize(l)) })
	return c.builder.Labels(), nil
}

// normalize returns a label's value as a scrape stores it: le="1" of a histogram becomes le="1.0",
// and so does the quantile of a summary.
func (c *converter) normalize(l labels.Label) string {
	isBound := c.lastType == model.MetricTypeHistogram && l.Name == model.BucketLabel
	isQuantile := c.lastType == model.MetricTypeSummary && l.Name == model.QuantileLabel
	if !isBound && !isQuantile {
		return l.Value
	}
	number, err := strconv.ParseFloat(l.Value, 64)
	if err != nil {
		return l.Value
	}
	return labels.FormatOpenMetricsFloat(number)
}
