package usertext

import (
	"fmt"
	"regexp"

	"go.yaml.in/yaml/v3"
)

const placeholderPattern = `%\{[a-zA-Z_][a-zA-Z0-9_.-]*\}`

var (
	placeholder = regexp.MustCompile(placeholderPattern)
	// unquotedPlaceholder matches a placeholder at the start of a value, where it is invalid YAML.
	unquotedPlaceholder = regexp.MustCompile(`(?m)^[^#\n]*?(?:[:,-] +|[\[,])(` + placeholderPattern + `)`)
)

// Placeholders returns an error for each key or value of a YAML tree that has a placeholder such as %{NAME}, which
// VictoriaMetrics' programs fill from their environment.
func Placeholders(n *yaml.Node) (found []error) {
	if text := placeholder.FindString(n.Value); text != "" {
		found = append(found, placeholderError(n.Line, text))
	}
	for _, child := range n.Content {
		found = append(found, Placeholders(child)...)
	}
	return found
}

func placeholderError(line int, text string) error {
	return fmt.Errorf("line %d: the placeholder %.100s is not filled from the environment, as VictoriaMetrics does: write its value", line, text)
}
