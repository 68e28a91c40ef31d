package reports

import "strings"

// Excerpt shortens an error to one line that fits in a heartbeat or a report.
func Excerpt(err error) string {
	const maxBytes = 300
	text := strings.Join(strings.Fields(err.Error()), " ")
	if len(text) > maxBytes {
		text = strings.ToValidUTF8(text[:maxBytes], "") + "…"
	}
	return text
}
