package ship

import (
	"fmt"
	"strings"
)

// scanErrors collects the errors of one scan. Every block of every tenant may fail, so the message
// includes only the first few errors.
type scanErrors []error

// add appends err unless it is nil.
func (e *scanErrors) add(err error) {
	if err != nil {
		*e = append(*e, err)
	}
}

func (e scanErrors) Unwrap() []error { return e }

func (e scanErrors) Error() string {
	const mostErrors, mostBytes = 3, 500
	var parts []string
	for _, err := range e[:min(len(e), mostErrors)] {
		text := err.Error()
		if len(text) > mostBytes {
			text = strings.ToValidUTF8(text[:mostBytes], "") + "…"
		}
		parts = append(parts, text)
	}
	if len(e) > mostErrors {
		parts = append(parts, fmt.Sprintf("and %d more errors", len(e)-mostErrors))
	}
	return strings.Join(parts, "; ")
}
