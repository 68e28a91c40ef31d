package migrate

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"go.yaml.in/yaml/v3"

	"github.com/muster-metrics/muster/api/usertext"
)

// Parse parses a Thanos hashrings.json. An unknown field is an error, because it may affect how
// tenants are routed. Errors include the line number. It uses a YAML decoder, which detects both
// unknown and duplicate fields.
func Parse(raw []byte) ([]Hashring, error) {
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(raw, new(any))); ok {
		return nil, usertext.Explain(raw, fmt.Errorf("line %d: %w", 1+bytes.Count(raw[:syntax.Offset], []byte("\n")), syntax))
	}
	dec := yaml.NewDecoder(bytes.NewReader(usertext.FromJSON(raw)))
	dec.KnownFields(true)
	var rings []Hashring
	if err := dec.Decode(&rings); err != nil {
		return nil, usertext.Explain(raw, err)
	}
	if len(rings) == 0 {
		return nil, errors.New("the file has no hashring")
	}
	return rings, nil
}
