package usertext

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"

	"go.yaml.in/yaml/v3"
)

// FromJSON parses a JSON text and writes it so that a YAML decoder reads the same values in the same
// lines. YAML lacks some escapes of JSON and forbids some of its characters. Any other text is
// returned as it is.
func FromJSON(text []byte) []byte {
	if !json.Valid(text) {
		return text
	}
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.UseNumber()
	var out []byte
	for {
		begin := dec.InputOffset()
		token, err := dec.Token()
		if err != nil { // the end, because the text is valid
			return out
		}
		read := text[begin:dec.InputOffset()] // white space, a separator and the token
		if first := bytes.TrimSpace(read)[0]; first == ',' || first == ':' {
			out = append(out, first, ' ')
		}
		out = append(out, bytes.Repeat([]byte("\n "), bytes.Count(read, []byte("\n")))...)
		switch v := token.(type) {
		case string:
			out = strconv.AppendQuoteToASCII(out, v)
		case nil:
			out = append(out, "null"...)
		default:
			out = fmt.Append(out, v)
		}
	}
}

// Documents parses JSON or YAML, and returns the root of each document that is not empty. Following
// their aliases ends.
func Documents(text []byte) ([]*yaml.Node, error) {
	docs, err := parse(FromJSON(text))
	if err != nil {
		return nil, err
	}
	var roots []*yaml.Node
	sizes := map[*yaml.Node]int{}
	for _, doc := range docs {
		if _, err := expandedSize(doc, sizes); err != nil {
			return nil, err
		}
		if !isEmpty(doc) {
			roots = append(roots, doc.Content[0])
		}
	}
	return roots, nil
}

// Document is Documents for a text that must have at most one. It returns nil for an empty text.
func Document(text []byte) (*yaml.Node, error) {
	docs, err := parse(FromJSON(text))
	if err != nil {
		return nil, err
	}
	return onlyDocument(docs)
}

func onlyDocument(docs []*yaml.Node) (*yaml.Node, error) {
	for i, doc := range docs {
		if i > 0 && !isEmpty(doc) {
			return nil, fmt.Errorf("line %d: a second YAML document begins: want only one", doc.Line)
		}
	}
	if len(docs) == 0 || isEmpty(docs[0]) {
		return nil, nil //nolint:nilnil // an empty text has no document
	}
	_, err := expandedSize(docs[0], map[*yaml.Node]int{})
	return docs[0].Content[0], err
}

// parse returns the documents of a text; with an error, those before it.
func parse(text []byte) (docs []*yaml.Node, err error) {
	for dec := yaml.NewDecoder(bytes.NewReader(text)); ; {
		doc := &yaml.Node{}
		if err := dec.Decode(doc); errors.Is(err, io.EOF) {
			return docs, nil
		} else if err != nil {
			return docs, err
		}
		docs = append(docs, doc)
	}
}

func isEmpty(doc *yaml.Node) bool { return len(doc.Content) == 0 || doc.Content[0].Tag == "!!null" }

// maxExpanded bounds the nodes of a document with its aliases expanded. Ten thousand tenants that share
// a hundred rules have a third of it.
const maxExpanded = 30_000_000

// expandedSize counts the nodes below n with aliases expanded. sizes holds the results for the anchors
// that have ended.
func expandedSize(n *yaml.Node, sizes map[*yaml.Node]int) (int, error) {
	if n.Kind == yaml.AliasNode { // its anchor stands earlier in the text
		if sizes[n.Alias] == 0 {
			return 0, fmt.Errorf("line %d: the anchor %s contains itself", n.Line, n.Value)
		}
		return sizes[n.Alias], nil
	}
	size := 1
	for _, child := range n.Content {
		part, err := expandedSize(child, sizes)
		if err != nil {
			return 0, err
		}
		if size += part; size > maxExpanded {
			return 0, fmt.Errorf("line %d: the aliases expand to more than %d values", child.Line, maxExpanded)
		}
	}
	if n.Anchor != "" {
		sizes[n] = size
	}
	return size, nil
}
