package admin

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path"
	"strings"
	"sync"

	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
)

// Field is a field of a settings or tenant object, as openapi.json describes it.
type Field struct {
	Path        string // dotted path, such as limits.active_series
	Type        FieldType
	Values      []string // allowed values; nil allows any value of the type
	Minimum     *int64   // minimum of a numeric field
	Default     string   // default value; empty if the default comes from the cluster settings
	Description string
	ReadOnly    bool // whether the server computes the value
}

// FieldType is the value type of a Field.
type FieldType string

// Types of fields.
const (
	TextField     FieldType = "text"
	NumberField   FieldType = "whole number"
	BoolField     FieldType = "true or false"
	DurationField FieldType = "duration"
	ListField     FieldType = "list"
	NamesField    FieldType = "list of names"
	LabelsField   FieldType = "labels"
	// PerMetricField is an object with a default number and the numbers of some metrics.
	PerMetricField FieldType = "numbers by metric"
)

// SettingsFields are the fields of the cluster's settings.
var SettingsFields = sync.OnceValue(func() []Field { return fieldsOfSchema("Settings", "") })

// TenantFields are the fields of a tenant.
var TenantFields = sync.OnceValue(func() []Field { return fieldsOfSchema("Tenant", "") })

// schema is the subset of JSON Schema needed to describe objects with simple fields.
type schema struct {
	Ref         string          `json:"$ref"`
	Type        json.RawMessage `json:"type"`
	Enum        []string        `json:"enum"`
	Minimum     *int64          `json:"minimum"`
	Default     string          `json:"default"`
	Description string          `json:"description"`
	ReadOnly    bool            `json:"readOnly"`
	Properties  json.RawMessage `json:"properties"`
	Items       *schema         `json:"items"`
}

// fieldsOfSchema lists the fields of a schema in the order of openapi.json. It panics if the
// embedded document cannot be parsed.
func fieldsOfSchema(name, prefix string) []Field {
	var doc struct {
		Components struct {
			Schemas map[string]schema `json:"schemas"`
		} `json:"components"`
	}
	must(json.Unmarshal(openAPI, &doc))
	var fields []Field
	properties := json.NewDecoder(bytes.NewReader(doc.Components.Schemas[name].Properties))
	_, err := properties.Token() // consume the opening brace
	for must(err); properties.More(); {
		key, err := properties.Token()
		must(err)
		var s schema
		must(properties.Decode(&s))
		f := Field{Path: prefix + fmt.Sprint(key), Values: s.Enum, Minimum: s.Minimum, Default: s.Default, Description: s.Description, ReadOnly: s.ReadOnly}
		isPerMetric := path.Base(s.Ref) == "SeriesPerMetric" // one field, because it is replaced as a whole
		if s.Ref != "" {
			referenced := doc.Components.Schemas[path.Base(s.Ref)]
			if referenced.Properties != nil && !s.ReadOnly && !isPerMetric {
				fields = append(fields, fieldsOfSchema(path.Base(s.Ref), f.Path+".")...)
				continue
			}
			s.Type = referenced.Type
			if f.Description == "" {
				f.Description = referenced.Description
			}
		}
		switch kind := string(s.Type); {
		case strings.HasSuffix(s.Ref, "/Duration"):
			f.Type = DurationField
		case isPerMetric:
			f.Type = PerMetricField
		case kind == `"integer"`:
			f.Type = NumberField
		case kind == `"boolean"`:
			f.Type = BoolField
		case s.Items != nil && string(s.Items.Type) == `"string"`:
			f.Type = NamesField
		case kind == `"array"`:
			f.Type = ListField
		case kind == `"object"` && !s.ReadOnly:
			f.Type = LabelsField
		default:
			f.Type = TextField
		}
		fields = append(fields, f)
	}
	return fields
}

func must(err error) {
	if err != nil {
		panic("openapi.json: " + err.Error())
	}
}

// DefaultSettings returns the settings of a new cluster as the API shows them, keyed by field path.
// Fields without a value are omitted.
func DefaultSettings() (map[string]string, error) {
	initial := state.DefaultSettings()
	initial.History = state.HistoryManage
	state.SetInitialSampleWait(initial)
	state.SetInitialSources(initial)
	state.SetSafeDefaults(initial, state.LoopbackNetworks())
	created, result := state.EmptyState().Apply(1, &clusterpb.Command{Change: &clusterpb.Command_Init{Init: &clusterpb.InitCluster{
		Name: "new", Id: strings.Repeat("0", 32), ClusterVersion: state.NewestVersion, Settings: initial,
		Member: &clusterpb.Member{Name: "n1", Address: "n1:19391", KeyHash: make([]byte, 32)}, StoreId: make([]byte, 16),
	}}})
	if result.Refusal != nil {
		return nil, fmt.Errorf("create a cluster: %s", result.Refusal.GetMessage())
	}
	shown, err := showSettings(created)
	if err != nil {
		return nil, err
	}
	raw, err := json.Marshal(shown.body)
	if err != nil {
		return nil, err
	}
	var settings map[string]any
	if err := json.Unmarshal(raw, &settings); err != nil {
		return nil, err
	}
	values := map[string]string{}
	Flatten("", settings, values)
	return values, nil
}

// Flatten stores the values of a nested JSON object in out, keyed by dotted path.
func Flatten(prefix string, object map[string]any, out map[string]string) {
	for key, value := range object {
		switch value := value.(type) {
		case map[string]any:
			Flatten(prefix+key+".", value, out)
		case float64:
			out[prefix+key] = fmt.Sprintf("%.0f", value)
		case nil: // null selects the default, so omit the field
		case []any:
			text, _ := json.Marshal(value) // cannot fail: the value was decoded from JSON
			out[prefix+key] = string(text)
		default:
			if text := fmt.Sprint(value); text != "" {
				out[prefix+key] = text
			}
		}
	}
}
