// Package display writes for people at a terminal: tables, numbers and samples, without control
// characters.
package display

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"unicode"
)

// Terminal shows control characters as text: names, reasons and labels come from other
// people and could change what a terminal shows. It remembers the first error, such as a full
// disk behind a redirection.
type Terminal struct {
	To  io.Writer
	Err error
}

// Write implements io.Writer.
func (w *Terminal) Write(b []byte) (int, error) {
	_, err := io.WriteString(w.To, Visible(string(b), "\n\t"))
	if w.Err == nil {
		w.Err = err
	}
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

// Visible writes the control characters of a text as escapes, except those that are kept.
func Visible(text, keep string) string {
	hidden := func(r rune) bool {
		return (unicode.IsControl(r) || unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)) && !strings.ContainsRune(keep, r)
	}
	if !strings.ContainsFunc(text, hidden) {
		return text
	}
	var b strings.Builder
	for _, r := range text {
		if hidden(r) {
			fmt.Fprintf(&b, "\\u%04x", r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// Raw is where a command writes that draws on the terminal itself.
func Raw(w io.Writer) io.Writer {
	if t, ok := w.(*Terminal); ok {
		return t.To
	}
	return w
}

// Table prints rows in columns, below a heading.
func Table(out io.Writer, heading []string, rows [][]string) {
	w := tabwriter.NewWriter(out, 0, 4, 2, ' ', 0)
	fmt.Fprintln(w, strings.Join(heading, "\t"))
	for _, r := range rows {
		for i, cell := range r {
			r[i] = Visible(cell, "")
		}
		fmt.Fprintln(w, strings.Join(r, "\t"))
	}
	_ = w.Flush()
}
