package rulefile

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// This file walks objects itself, because the YAML decoder needs quadratic time and memory for duplicate keys, and
// reports an invalid duration without its line.

const (
	// nodeBytes is the size of the punctuation that a YAML value needs.
	nodeBytes = 2
	// maxActions limits the actions of a template, and thus the recursion of its parser.
	maxActions = 1000
)

// documents returns the root of each YAML document. Afterwards, it is safe to follow aliases.
func (f *File) documents(text string) (roots []*yaml.Node, err error) {
	decoder := yaml.NewDecoder(strings.NewReader(text))
	anchors := map[*yaml.Node]int{}
	for {
		var doc yaml.Node
		err := decoder.Decode(&doc)
		if errors.Is(err, io.EOF) {
			return roots, nil
		}
		if err != nil {
			return nil, err
		}
		if _, err := f.measure(&doc, anchors); err != nil {
			return nil, err
		}
		roots = append(roots, doc.Content...)
	}
}

// measure returns the expanded size of n, and adds its aliases to the file's size.
func (f *File) measure(n *yaml.Node, anchors map[*yaml.Node]int) (int, error) {
	if n.Kind == yaml.AliasNode {
		size, complete := anchors[n.Alias]
		if !complete {
			return 0, fmt.Errorf("line %d: the anchor %.64q contains itself", n.Line, n.Value)
		}
		f.ExpandedBytes += size
		if f.ExpandedBytes > maxExpandedBytes {
			return 0, fmt.Errorf("line %d: with its aliases expanded, the file exceeds %d bytes: split the file", n.Line, maxExpandedBytes)
		}
		return size, nil
	}
	size := nodeBytes + len(n.Value)
	for _, child := range n.Content {
		part, err := f.measure(child, anchors)
		if err != nil {
			return 0, err
		}
		size += part
	}
	if n.Anchor != "" {
		anchors[n] = size
	}
	return size, nil
}

func resolve(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

func isNull(n *yaml.Node) bool { return resolve(n).Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

// walk visits the fields of an object, and then the merged fields. It skips the keys in visited, and continues after errors.
func (p Position) walk(n *yaml.Node, visited map[string]bool, visit func(key, value *yaml.Node) error) error {
	if resolve(n).Kind != yaml.MappingNode && !isNull(n) {
		return p.errorf(n, "want an object with lines of the form `name: value`")
	}
	own := map[string]bool{}
	var merged []*yaml.Node
	var errs []error
	for pair := range slices.Chunk(resolve(n).Content, 2) {
		key, value := resolve(pair[0]), pair[1]
		switch {
		case key.Kind != yaml.ScalarNode:
			errs = append(errs, p.errorf(key, "a key is an object or a list: quote text that starts with { or ["))
		case own[key.Value]:
			errs = append(errs, p.errorf(key, "duplicate field %.64q", key.Value))
		case key.Tag == "!!merge" && value.Kind == yaml.SequenceNode:
			merged = append(merged, value.Content...)
		case key.Tag == "!!merge":
			merged = append(merged, value)
		case !visited[key.Value]:
			visited[key.Value] = true
			errs = append(errs, visit(key, value))
		}
		own[key.Value] = true
	}
	for _, m := range merged {
		errs = append(errs, p.walk(m, visited, visit))
	}
	return errors.Join(errs...)
}

// peek returns the text of an object's field, if it is readable. Errors are left to decode.
func peek(n *yaml.Node, name string) (text string) {
	_ = Position{}.walk(n, map[string]bool{}, func(key, value *yaml.Node) error {
		if key.Value == name && !isNull(value) {
			text = resolve(value).Value
		}
		return nil
	})
	return text
}

// targets maps each field of an object to a pointer, to a function that decodes it, or to nil if it is ignored.
type targets map[string]any

func (p Position) decode(n *yaml.Node, into targets) error {
	return p.walk(n, map[string]bool{}, p.decodeField(into))
}

func (p Position) decodeField(into targets) func(key, value *yaml.Node) error {
	return func(key, value *yaml.Node) error {
		target, known := into[key.Value]
		if !known && key.Value == "source_tenants" {
			return p.errorf(key, "source_tenants is not supported, because a group cannot choose its tenants: remove the field, and let an operator "+
				"list them in the tenant field rules.also (`muster tenant set ID --rules-also TENANTS`)")
		}
		if !known {
			return p.errorf(key, "unknown field %.64q: want %s", key.Value, strings.Join(slices.Sorted(maps.Keys(into)), ", "))
		}
		switch target := target.(type) {
		case nil:
			return nil
		case func(*yaml.Node) error:
			return target(value)
		case *map[string]string:
			return p.pairs(value, strings.TrimSuffix(key.Value, "s"), target)
		default:
			return p.scalar(value, key.Value, target)
		}
	}
}

// each returns a function that visits the items of a list. Like Prometheus, it skips empty items.
func (p Position) each(visit func(*yaml.Node) error) func(*yaml.Node) error {
	return func(n *yaml.Node) error {
		if resolve(n).Kind != yaml.SequenceNode && !isNull(n) {
			return p.errorf(n, "want a list: start each item with a dash")
		}
		var errs []error
		for _, item := range resolve(n).Content {
			if !isNull(item) {
				errs = append(errs, visit(item))
			}
		}
		return errors.Join(errs...)
	}
}

// pairs decodes labels or annotations. An empty map stays nil, so that equivalent rules are equal.
func (p Position) pairs(n *yaml.Node, noun string, into *map[string]string) error {
	return p.walk(n, map[string]bool{}, func(key, value *yaml.Node) error {
		var text string
		part := partName(noun, key.Value)
		if err := p.scalar(value, part, &text); err != nil {
			return err
		}
		if strings.Count(text, "{{") > maxActions {
			return p.errorf(value, "%s: the template has more than %d actions: shorten it", part, maxActions)
		}
		if *into == nil {
			*into = map[string]string{}
		}
		(*into)[key.Value] = text
		return nil
	})
}

// partName names a label or an annotation as the errors of rulefmt do.
func partName(noun, name string) string { return fmt.Sprintf("%s %.100q", noun, name) }

func (p Position) scalar(n *yaml.Node, part string, into any) error {
	p.Parts[part] = n.Line
	if resolve(n).Kind != yaml.ScalarNode {
		return p.errorf(n, "%s: want a single value: quote text that starts with { or [", part)
	}
	valid := n.Decode(into) == nil
	want := "a duration such as 30s or 1h30m"
	switch into := into.(type) {
	case *int:
		want = "a whole number"
	case *string:
		want = "text in UTF-8"
		valid = valid && utf8.ValidString(*into)
	}
	if !valid {
		return p.errorf(n, "%s %.64q: want %s", part, resolve(n).Value, want)
	}
	return nil
}
