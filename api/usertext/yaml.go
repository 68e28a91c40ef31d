package usertext

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/prometheus/common/model"
	"go.yaml.in/yaml/v3"
)

// YAML rewrites the numbers, sizes and durations in text into the form that a YAML decoder expects:
// part_size: 64MiB becomes 67108864, and 0100, which YAML would parse as octal, becomes 100. The
// like argument is the struct into which the text will be decoded; its field types determine how
// each value is interpreted. Line numbers are preserved, and the input may be JSON.
//
// Invalid input is left for the decoder to report, except for input that the decoder would
// misinterpret: a duration without a unit (read as nanoseconds), a fraction in an integer field
// (truncated), and a second document (ignored).
func YAML(text []byte, like any) ([]byte, error) {
	text = FromJSON(text)
	docs, syntax := parse(text)
	if len(docs) == 0 {
		return text, nil // the text is empty, or the decoder will report the syntax error
	}
	root, err := onlyDocument(docs)
	if err := cmp.Or(syntax, err); err != nil || root == nil {
		return text, err
	}
	r := rewriter{changes: map[[2]int]change{}}
	if err := r.visit(root, reflect.ValueOf(like), ""); err != nil {
		return nil, err
	}
	return r.apply(text), nil
}

// rewriter collects the normalized numbers and durations to substitute into a YAML text, keyed by
// line and column.
type rewriter struct{ changes map[[2]int]change }

type change struct{ before, after string }

var (
	goDuration    = reflect.TypeFor[time.Duration]()
	modelDuration = reflect.TypeFor[model.Duration]()
)

func (r rewriter) visit(n *yaml.Node, like reflect.Value, name string) error {
	for n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	for like.Kind() == reflect.Interface || like.Kind() == reflect.Pointer {
		if like.IsNil() {
			return nil
		}
		like = like.Elem()
	}
	switch {
	case !like.IsValid():
		return nil
	case n.Kind == yaml.ScalarNode:
		return r.scalar(n, like.Type(), name)
	case n.Kind == yaml.MappingNode && like.Kind() == reflect.Struct:
		return r.object(n, like)
	}
	return nil
}

func (r rewriter) object(n *yaml.Node, like reflect.Value) error {
	for i := 0; i+1 < len(n.Content); i += 2 {
		key, value := n.Content[i], n.Content[i+1]
		merged := []*yaml.Node{value}
		if value.Kind == yaml.SequenceNode {
			merged = value.Content
		}
		if key.Tag == "!!merge" {
			for _, m := range merged {
				if err := r.visit(m, like, ""); err != nil {
					return err
				}
			}
			continue
		}
		if err := r.visit(value, fieldOf(like, key.Value), key.Value); err != nil {
			return err
		}
	}
	return nil
}

// fieldOf returns the struct field into which a YAML decoder would store the given key.
func fieldOf(like reflect.Value, key string) reflect.Value {
	for i := range like.NumField() {
		f := like.Type().Field(i)
		name, options, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		if strings.Contains(options, "inline") {
			if inner := fieldOf(like.Field(i), key); inner.IsValid() {
				return inner
			}
		}
		if f.IsExported() && (name == key || name == "" && strings.ToLower(f.Name) == key) {
			return like.Field(i)
		}
	}
	return reflect.Value{}
}

func (r rewriter) scalar(n *yaml.Node, like reflect.Type, name string) error {
	var after string
	switch number, err := NumberOf(name, n.Value); {
	case n.Value == "" || n.Tag == "!!null":
		return nil
	case like == goDuration && err == nil && (number == 0 || number >= minNanoseconds):
		after = strconv.FormatInt(number, 10)
	case (like == goDuration || like == modelDuration) && err == nil && number != 0:
		return fmt.Errorf("line %d: %s %s: want a duration with its unit, such as 30s", n.Line, name, n.Value)
	case like == goDuration || like == modelDuration:
		d, err := Duration(n.Value)
		if err != nil || d%time.Millisecond != 0 {
			return nil //nolint:nilerr // the decoder reports the error
		}
		after = d.String()
		if like == modelDuration {
			after = model.Duration(d).String()
		}
	case like.Kind() >= reflect.Int && like.Kind() <= reflect.Uint64 && err != nil && n.Tag == "!!float":
		return fmt.Errorf("line %d: %s %s: want a whole number", n.Line, name, n.Value)
	case err != nil || like.Kind() < reflect.Int || like.Kind() > reflect.Uint64:
		return nil //nolint:nilerr // the decoder reports the error, or the field is not a number
	default:
		after = strconv.FormatInt(number, 10)
	}
	r.changes[[2]int{n.Line, n.Column}] = change{n.Value, after}
	return nil
}

// minNanoseconds is the smallest unitless number accepted as a duration. Decoders interpret such
// numbers as nanoseconds, but a user who writes a smaller one almost certainly means seconds or
// milliseconds.
const minNanoseconds = int64(time.Millisecond)

var lineBreak = regexp.MustCompile(`\r\n|[\r\n\x{85}\x{2028}\x{2029}]`) // line breaks as defined by YAML

// apply returns text with the collected replacements applied.
func (r rewriter) apply(text []byte) []byte {
	starts := []int{0}
	for _, at := range lineBreak.FindAllIndex(text, -1) {
		starts = append(starts, at[1])
	}
	places := slices.SortedFunc(maps.Keys(r.changes), func(a, b [2]int) int { return slices.Compare(b[:], a[:]) })
	for _, at := range places { // replace from the end, so that earlier positions stay valid
		begin, c := starts[at[0]-1], r.changes[at]
		for range at[1] - 1 { // YAML columns count characters, not bytes
			_, n := utf8.DecodeRune(text[begin:])
			begin += n
		}
		begin += max(bytes.Index(text[begin:], []byte(c.before)), 0) // skip a leading quote or anchor
		end := begin + len(c.before)
		if quote := text[begin-1]; (quote == '"' || quote == '\'') && end < len(text) && text[end] == quote {
			begin, end = begin-1, end+1
		}
		text = slices.Concat(text[:begin], []byte(c.after), text[end:])
	}
	return text
}
