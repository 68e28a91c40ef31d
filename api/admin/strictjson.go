package admin

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"reflect"
	"strings"
)

// maxDepth bounds how deeply objects and lists in a body may be nested.
const maxDepth = 16

// checkShape validates JSON text against the Go type that it will be decoded into. It is stricter
// than encoding/json: it rejects field names in the wrong case, duplicate fields, and trailing
// data.
func checkShape(raw []byte, v any) error {
	w := shapeWalker{json.NewDecoder(bytes.NewReader(raw))}
	w.dec.UseNumber()
	if raw = bytes.TrimSpace(raw); raw[0] != '{' {
		return bad("body", "the body is not a JSON object")
	}
	if err := w.value("", reflect.TypeOf(v), 0); err != nil {
		return err
	}
	if _, err := w.dec.Token(); !errors.Is(err, io.EOF) {
		return bad("body", "the body has trailing data after its JSON object")
	}
	return nil
}

// shapeWalker walks the tokens of a JSON text together with the corresponding Go types.
type shapeWalker struct{ dec *json.Decoder }

// value validates one JSON value against the Go type t, which is nil if unknown.
func (w shapeWalker) value(path string, t reflect.Type, depth int) error {
	tok, err := w.dec.Token()
	if err != nil {
		return notJSON(path, err)
	}
	if depth > maxDepth {
		return bad(fieldOr(path), "%s is nested too deeply", fieldOr(path))
	}
	switch tok {
	case json.Delim('{'):
		err = w.object(path, t, depth)
	case json.Delim('['):
		err = w.list(path, t, depth)
	case nil:
		// In these relabel rule fields null is ambiguous: Prometheus treats it as "", but many
		// clients mean the default.
		if field := path[strings.LastIndexByte(path, '.')+1:]; field == "regex" || field == "separator" || field == "replacement" {
			return bad(path, `%s is null: write "" for an empty string, or omit the field for its default`, path)
		}
		return nil
	default:
		return nil
	}
	if err != nil {
		return err
	}
	if _, err := w.dec.Token(); err != nil { // consume the closing bracket
		return notJSON(path, err)
	}
	return nil
}

func (w shapeWalker) object(path string, t reflect.Type, depth int) error {
	fields, free := fieldsOf(t)
	seen := map[string]bool{}
	for w.dec.More() {
		tok, err := w.dec.Token()
		if err != nil {
			return notJSON(path, err)
		}
		key, _ := tok.(string)
		at := strings.TrimPrefix(path+"."+shorten(key), ".")
		switch of, known := fields[key]; {
		case seen[key]:
			return bad(at, "duplicate field %q", at)
		case fields != nil && !known:
			return bad(at, "unknown field %q", at)
		case known:
			err = w.value(at, of, depth+1)
		default:
			err = w.value(at, free, depth+1)
		}
		if err != nil {
			return err
		}
		seen[key] = true
	}
	return nil
}

func (w shapeWalker) list(path string, t reflect.Type, depth int) error {
	var of reflect.Type
	if t = withoutPointers(t); t != nil && t.Kind() == reflect.Slice {
		of = t.Elem()
	}
	for w.dec.More() {
		if err := w.value(path, of, depth+1); err != nil {
			return err
		}
	}
	return nil
}

func notJSON(path string, err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return bad(fieldOr(path), "%s: unexpected end of JSON", fieldOr(path))
	}
	return bad(fieldOr(path), "%s: invalid JSON: %v", fieldOr(path), err)
}

func fieldOr(path string) string {
	if path == "" {
		return "body"
	}
	return path
}

var unmarshaler = reflect.TypeFor[json.Unmarshaler]()

// withoutPointers dereferences pointer types. It returns nil for a type that implements
// json.Unmarshaler.
func withoutPointers(t reflect.Type) reflect.Type {
	for t != nil {
		if reflect.PointerTo(t).Implements(unmarshaler) {
			return nil
		}
		if t.Kind() != reflect.Pointer {
			return t
		}
		t = t.Elem()
	}
	return nil
}

// fieldsOf returns the types of a struct's fields by their JSON names. For a map it returns
// the type of its values.
func fieldsOf(t reflect.Type) (fields map[string]reflect.Type, free reflect.Type) {
	t = withoutPointers(t)
	switch {
	case t == nil:
		return nil, nil
	case t.Kind() == reflect.Map:
		return nil, t.Elem()
	case t.Kind() != reflect.Struct:
		return nil, nil
	}
	fields = map[string]reflect.Type{}
	for i := range t.NumField() {
		f := t.Field(i)
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case f.Anonymous && name == "":
			inner, _ := fieldsOf(f.Type)
			maps.Copy(fields, inner)
		case name != "" && name != "-" && f.IsExported():
			fields[name] = f.Type
		}
	}
	return fields, nil
}
