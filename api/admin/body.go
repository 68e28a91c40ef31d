package admin

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/state"
)

// maxBody is the maximum request body size in bytes. A ring definition with 10,000 tenant name
// patterns needs 1.3 MB.
const maxBody = 4 << 20

// bodyLimit returns the maximum body size in bytes for a request.
func bodyLimit(pattern string, r *http.Request) int64 {
	if pattern == "POST /api/v1/snapshot" || pattern == "POST /api/v1/cluster/init" && r.Header.Get("Content-Type") == snapshotType {
		return maxSnapshot
	}
	if pattern == "PUT /api/v1/tenants/{id}/rules" {
		return 2 * state.MaxClusterRuleBytes // leaves room for JSON escapes
	}
	return maxBody
}

// decode reads the request's JSON object into v. An empty body counts as an empty object.
// Unknown fields, duplicate fields and wrong types are errors that name the field by its full
// path.
func decode(r *http.Request, v any) error {
	raw, err := io.ReadAll(r.Body)
	if err != nil {
		return bodyError(err)
	}
	if raw, err = usertext.Decode(raw); err != nil {
		return bad("body", "invalid body: %v", err)
	}
	if len(bytes.TrimSpace(raw)) == 0 {
		return nil
	}
	if err := checkShape(raw, v); err != nil {
		if cause := usertext.CheckPasted(raw); cause != nil {
			return bad("body", "invalid body: %v", cause)
		}
		return err
	}
	err = json.Unmarshal(raw, v)
	var kind *json.UnmarshalTypeError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &kind):
		field := jsonPath(kind.Field)
		got := map[string]string{"array": "a list", "object": "an object", "bool": "a boolean"}[kind.Value]
		return bad(field, "%s: got %s, want %s", fieldName(field), cmp.Or(got, "a "+kind.Value), expectedType(kind))
	default:
		return bad("body", "the body is not a JSON object: %v", err)
	}
}

func bodyError(err error) error {
	if size := (*http.MaxBytesError)(nil); errors.As(err, &size) {
		return bad("body", "the body exceeds %d bytes", size.Limit)
	}
	return fmt.Errorf("read the body: %w", err)
}

// jsonPath returns a field's path without the indexes of lists.
func jsonPath(path string) string {
	isIndex := func(part string) bool { return strings.Trim(part, "0123456789") == "" }
	return strings.Join(slices.DeleteFunc(strings.Split(path, "."), isIndex), ".")
}

func fieldName(field string) string {
	if field == "" {
		return "the body"
	}
	return field
}

func expectedType(e *json.UnmarshalTypeError) string {
	switch k := e.Type.Kind().String(); k {
	case "int64", "uint64", "int32", "uint32", "int", "uint":
		return "a whole number"
	case "float64":
		return "a number"
	case "bool":
		return "true or false"
	case "struct", "map":
		return "an object"
	case "slice":
		return "a list"
	default:
		return "a " + k
	}
}

// checkSameName returns an error if the object name in the body differs from the name in the URL
// path.
func checkSameName(field, body, path string) error {
	if body != "" && body != path {
		return bad(field, "%s is %q in the body but %q in the path", field, body, path)
	}
	return nil
}

// duration is a human-readable duration such as "15d" or "2h30m"; the number 0 is also accepted. It
// is parsed on use rather than during decoding, so that the error can name the field.
type duration string

// UnmarshalJSON stores any JSON string or number without parsing it.
func (s *duration) UnmarshalJSON(text []byte) error {
	var str string
	if json.Unmarshal(text, &str) == nil {
		*s = duration(str)
		return nil
	}
	*s = duration(text)
	return nil
}

func durationOf(ms int64) duration { return duration(model.Duration(ms * 1e6).String()) }

func durationOrNil(ms *int64) *duration {
	if ms == nil {
		return nil
	}
	s := durationOf(*ms)
	return &s
}

// milliseconds parses the duration. It returns nil for a nil receiver.
func (s *duration) milliseconds(field string) (*int64, error) {
	if s == nil {
		return nil, nil //nolint:nilnil // an omitted field stays omitted.
	}
	d, err := usertext.Duration(string(*s))
	if err != nil || d < 0 {
		return nil, bad(field, "%s %q: want a non-negative duration such as 15d, 2h or 30m", field, shorten(string(*s)))
	}
	ms := d.Milliseconds()
	return &ms, nil
}

// shorten truncates client input for use in an error message.
func shorten(s string) string {
	const most = 80
	if len(s) > most {
		return s[:most] + "…"
	}
	return s
}
