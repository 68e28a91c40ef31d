package usertext

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
	"unicode"

	"github.com/muster-metrics/muster/cluster/redact"
)

// Explain rewrites an error from reading YAML or JSON text for the user who wrote the text. It
// returns the error of CheckPasted if there is one, because decoders report only its symptoms.
// Otherwise it describes Go types by the values that they accept. It returns nil if err is nil.
func Explain(text []byte, err error) error {
	if err == nil {
		return nil
	}
	if cause := CheckPasted(text); cause != nil {
		return &explainedError{cause.Error(), err}
	}
	message := decoderPrefix.ReplaceAllString(err.Error(), "")
	if at := tabIndent.FindIndex(text); at != nil && tabError.MatchString(message) {
		message = fmt.Sprintf("line %d is indented with a tab: YAML needs spaces", 1+bytes.Count(text[:at[0]], []byte("\n")))
	}
	if at := unquotedPlaceholder.FindSubmatchIndex(text); at != nil && strings.Contains(message, "cannot start any token") {
		message = placeholderError(1+bytes.Count(text[:at[2]], []byte("\n")), string(text[at[2]:at[3]])).Error()
	}
	message = unknownField.ReplaceAllString(message, `unknown field "$1"`)
	message = repeatedField.ReplaceAllString(message, `duplicate field "$1"`)
	message = complexKey.ReplaceAllString(message, "a key is an object or a list: quote text that starts with { or [, and fill in any {{ template }}")
	message = wrongJSONType.ReplaceAllString(message, "unexpected JSON $1")
	message = wrongYAMLType.ReplaceAllStringFunc(message, func(match string) string {
		m := wrongYAMLType.FindStringSubmatch(match)
		return describeMismatch(m[1], m[2], m[3])
	})
	return &explainedError{nextError.ReplaceAllString(message, "; line "), err}
}

// ExplainConfig is Explain for an operator's configuration, whose secrets the result does not quote.
func ExplainConfig(text []byte, err error) error {
	return Explain(text, redact.InConfig(text).Error(err))
}

type explainedError struct {
	message string
	cause   error
}

func (e *explainedError) Error() string { return e.message }
func (e *explainedError) Unwrap() error { return e.cause }

// These patterns match the messages of encoding/json and of versions 2 and 3 of the YAML decoder.
// Matching text is the only way, because the bucket clients and the exporter toolkit call the
// decoders themselves.
var (
	decoderPrefix = regexp.MustCompile(`\byaml: (unmarshal errors:\s+)?`)
	tabError      = regexp.MustCompile(`cannot start any token|found a tab character`)
	nextError     = regexp.MustCompile(`\n +line `)
	unknownField  = regexp.MustCompile(`field (.*?) not found in type ` + goType)
	repeatedField = regexp.MustCompile(`field (.*?) already set in type ` + goType)
	complexKey    = regexp.MustCompile(`invalid map key: .*`)
	wrongJSONType = regexp.MustCompile(`json: cannot unmarshal (\w+).* into Go .*`)
	wrongYAMLType = regexp.MustCompile("cannot unmarshal (\\S+)(?: `((?s).*?)`)? into (" + goType + ")")
)

const goType = `(?:\S*(?:struct|interface) \{.*\}|\S+)`

// describeMismatch describes a YAML value, with its tag, that does not fit the named Go type.
func describeMismatch(tag, value, typeName string) string {
	got := fmt.Sprintf("%q", value)
	switch tag {
	case "!!map":
		got = "an object"
	case "!!seq":
		got = "a list"
	}
	want := "an object"
	switch name := strings.TrimLeft(typeName, "*"); {
	case strings.HasPrefix(name, "[]"):
		want = "a list"
	case strings.HasPrefix(name, "int"):
		want = "a whole number"
	case strings.HasPrefix(name, "uint"):
		want = "a non-negative whole number"
	case strings.HasPrefix(name, "float"):
		want = "a number"
	case name == "bool":
		want = "true or false"
	case strings.HasSuffix(name, ".Duration"):
		want = "a duration such as 30s"
	case name == "string", strings.HasSuffix(name, ".Secret"), tag == "!!map":
		want = "a single value"
	}
	return "got " + got + ", want " + want
}

var (
	fence     = regexp.MustCompile("^\\s*(```|~~~)")
	tabIndent = regexp.MustCompile(`(?m)^ *\t[ \t]*[^\s#]`)
	// quotedOrComment matches the parts of a line in which any character may be intended.
	quotedOrComment = regexp.MustCompile(`"(?:[^"\\]|\\.)*"|'[^']*'|(?:^|[ \t])#.*`)
)

// CheckPasted returns an error if YAML or JSON text has a trace of being copied from a web page or
// a chat: a Markdown code fence, or a non-breaking or invisible space outside quotes and comments.
// The error never includes the text, which may contain secrets.
func CheckPasted(text []byte) error {
	for i, line := range strings.Split(string(text), "\n") {
		if m := fence.FindStringSubmatch(line); m != nil {
			return fmt.Errorf("line %d is a Markdown code fence (%s): remove the fences and any text outside them", i+1, m[1])
		}
		if !strings.ContainsFunc(line, isUnusualSpace) {
			continue
		}
		for _, r := range quotedOrComment.ReplaceAllString(line, "") {
			switch {
			case r == '\u00a0' || r == '\u2007' || r == '\u202f':
				return fmt.Errorf("line %d has a non-breaking space (%U): replace it with an ordinary space", i+1, r)
			case isUnusualSpace(r):
				return fmt.Errorf("line %d has a typographic or invisible space (%U): remove it, or replace it with an ordinary space", i+1, r)
			}
		}
	}
	return nil
}

func isUnusualSpace(r rune) bool {
	return r > unicode.MaxASCII && (unicode.Is(unicode.Zs, r) || r == '\u200b' || r == '\u2060' || r == '\ufeff')
}
