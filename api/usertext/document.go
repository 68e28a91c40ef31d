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

// FromJSON rewrites JSON so that a YAML decoder reads the same values at the same line numbers.
// This is needed because YAML does not support some JSON escapes and forbids some characters that
// JSON allows. Text that is not valid JSON is returned unchanged.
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
		if err != nil { // must be EOF, because the JSON is valid
			return out
		}
		read := text[begin:dec.InputOffset()] // the token with its preceding whitespace and separator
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

// Documents parses JSON or YAML and returns the root node of each non-empty document. It rejects
// recursive or excessive aliases, so callers can safely follow them.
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

// Document is like Documents but allows at most one document. It returns nil for empty input.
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

// parse returns the YAML documents in text. On error, it also returns the documents parsed so far.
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

// maxExpanded limits the number of nodes in a document after alias expansion. Ten thousand tenants
// that share a hundred relabel rules use a third of this limit.
const maxExpanded = 30_000_000

// expandedSize counts the YAML nodes under n with aliases expanded. The sizes map caches the counts
// of the anchors that have been fully visited.
func expandedSize(n *yaml.Node, sizes map[*yaml.Node]int) (int, error) {
	if n.Kind == yaml.AliasNode { // an anchor always precedes its aliases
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
