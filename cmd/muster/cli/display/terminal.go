// Package display formats tables, numbers and samples for a terminal, with control characters
// escaped.
package display

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"unicode"
)

// Terminal is a writer that escapes control characters, because names, reasons and labels are
// untrusted and could manipulate the terminal. It records the first write error, such as a full
// disk when output is redirected.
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

// Visible escapes the control characters in text, except for the characters in keep.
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

// Raw returns the writer underlying a Terminal, for commands that emit their own escape sequences.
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
