package shell

import (
	"regexp"
	"strings"
)

var plainWord = regexp.MustCompile(`^[\w.:@=+/,%-]+$`)

// Word quotes text for a POSIX shell if necessary.
func Word(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
