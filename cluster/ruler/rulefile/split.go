package rulefile

import (
	"cmp"
	"regexp"
	"strings"
)

// A Part holds the YAML documents of a file that belong to one namespace.
type Part struct{ Namespace, Text string }

// documentStart matches the marker of a document, which YAML allows in no value.
var documentStart = regexp.MustCompile(`(?m)^---(\s|$)`)

// Split divides a file by the field namespace of its documents, as mimirtool does. Documents without that field belong
// to the fallback. If there is only one namespace or the YAML is invalid, the only part has the whole text.
func Split(text, fallback string) []Part {
	whole := []Part{{fallback, text}}
	var names []string
	documents := map[string][]string{}
	start := 0
	for _, next := range append(documentStart.FindAllStringIndex(text, -1), []int{len(text)}) {
		document := text[start:next[0]]
		start = next[0]
		roots, err := new(File).documents(document)
		if err != nil {
			return whole
		}
		if len(roots) == 0 || isNull(roots[0]) {
			continue
		}
		name := cmp.Or(peek(roots[0], "namespace"), fallback)
		if documents[name] == nil {
			names = append(names, name)
		}
		documents[name] = append(documents[name], document)
		whole[0].Namespace = names[0]
	}
	if len(names) < 2 {
		return whole
	}
	parts := make([]Part, len(names))
	for i, name := range names {
		parts[i] = Part{name, strings.Join(documents[name], "")}
	}
	return parts
}
