package rulefile

import (
	"context"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/histogram"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/template"
	"github.com/prometheus/prometheus/util/features"
	"github.com/stretchr/testify/require"
)

func costOf(text string) (Cost, error) { return TemplateCost(nil, map[string]string{"text": text}) }

// doublingTemplates returns a template that prints a label 2^n times.
func doublingTemplates(n int) string {
	text := []byte(`{{ define "0" }}{{ . }}{{ end }}`)
	for i := range n {
		text = fmt.Appendf(text, `{{ define "%d" }}{{ template "%d" . }}{{ template "%[2]d" . }}{{ end }}`, i+1, i)
	}
	return fmt.Sprintf(`%s{{ template "%d" $labels.a }}`, text, n)
}

func TestCostBoundsTheExpansion(t *testing.T) {
	short := map[string]string{}
	for c := range rune(MaxRangeItems) {
		short[string(c+1)] = "x"
	}
	samples := promql.Vector{
		{F: -math.MaxFloat64, Metric: labels.FromStrings("a", strings.Repeat("\x01<", 1000))},
		{Metric: labels.FromMap(short)},
		{H: &histogram.FloatHistogram{Schema: 8, PositiveSpans: []histogram.Span{{Length: 100}}, PositiveBuckets: slices.Repeat([]float64{math.MaxFloat64}, 100)}},
	}
	for _, text := range []string{
		`{{ . }}{{ $ }}{{ $labels }}{{ $value }}`,
		`{{ printf "%99.99f" $value }}`,
		`{{ printf "%99d" $labels }}`,
		`{{ printf "%%%v% #x" 1 $labels.a $labels }}`,
		`{{ $labels.a | js }}`,
		`{{ $labels.a | graphLink }}`,
		`{{ reReplaceAll "" "0123456789" $labels.a }}`,
		`{{ reReplaceAll "<" "0123456789" $labels.a }}`,
		`{{ reReplaceAll ".+" "$0$0$0$0$0" $labels.a }}`,
		`{{ $x := "" }}{{ if 1 }}{{ $x = $labels.a }}{{ else }}{{ $x = "" }}{{ end }}{{ $x }}`,
		`{{ $x := $labels.a }}{{ if 0 }}{{ $x := "" }}{{ else }}{{ $x }}{{ end }}`,
		`{{ with $labels.a }}{{ . }}{{ . }}{{ end }}`,
		`{{ with "" }}{{ else }}{{ . }}{{ end }}`,
		`{{ or "" (args $labels.a).arg0 }}`,
		`{{ range $k, $v := $labels }}{{ $k }}{{ $v }}{{ $labels }}{{ end }}`,
		`{{ range $labels }}` + strings.Repeat("x", 100) + `{{ end }}`,
		`{{ range $i, $s := query "up" | sortByLabel "a" }}{{ $s.Labels }}{{ value . }}{{ end }}`,
		`{{ with query "up" }}{{ . | first | label "a" }}{{ (index . 1).Value }}{{ end }}`,
		`{{ define "a" }}` + strings.Repeat("x", 500) + `{{ . }}{{ $ }}{{ end }}` + strings.Repeat(`{{ template "a" $labels.a }}`, 20),
		`{{ define "a" }}{{ . }}` + strings.Repeat("x", 100) + `{{ end }}{{ range $labels }}{{ template "a" }}{{ template "a" . }}{{ end }}`,
		`{{ block "a" . }}{{ range query "up" }}{{ .Labels }}{{ end }}{{ .Labels.a }}{{ end }}{{ template "a" $ }}{{ $labels.a }}`,
		doublingTemplates(5),
		`{{ (toTime now).UTC.Format "2006-01-02" }}{{ (toDuration 90).Minutes }}`,
	} {
		cost, err := costOf(text)
		require.NoError(t, err, text)
		for _, s := range samples {
			input := InputBytes(s)
			query := func(context.Context, string, time.Time) (promql.Vector, error) {
				input += MaxRangeItems * InputBytes(s)
				return slices.Repeat(promql.Vector{s}, MaxRangeItems), nil
			}
			data := template.AlertTemplateData(s.Metric.Map(), nil, "", s)
			out, err := template.NewTemplateExpander(t.Context(), preamble+text, "test", data, 0, query, &url.URL{}, nil).Expand()
			require.NoError(t, err, text)
			require.LessOrEqual(t, int64(len(out)), cost.Bytes(input), text)
		}
	}
}

func TestUnboundedTemplatesAreRefused(t *testing.T) {
	for _, c := range [][2]string{
		{`{{ template "text" }}`, "not defined"},
		{`{{ template "__alert_" }}`, "not defined"},
		{`{{ define "__alert_A" }}{{ end }}{{ template "__alert_A" }}`, "must not start"},
		{`{{ define "a" }}{{ template "b" }}{{ end }}{{ block "b" . }}{{ if 0 }}{{ template "a" }}{{ end }}{{ end }}`, "calls itself"},
		{doublingTemplates(60), "repeat the text"},
		{`{{ define "a" }}{{ range .Labels }}{{ end }}{{ end }}{{ range $labels }}{{ template "a" $ }}{{ end }}`, "nested"},
		{`{{ define "a" }}{{ range . }}{{ end }}{{ end }}{{ template "a" $labels }}{{ template "a" 1000000000 }}`, "only over"},
		{`{{ define "a" }}{{ query "up" }}{{ end }}` + strings.Repeat(`{{ template "a" }}`, 5), "too many queries"},
		{`{{ define "a" }}{{ query "up" }}{{ end }}{{ range $labels }}{{ template "a" }}{{ end }}`, "query inside range"},
		{`{{ define "a" }}` + strings.Repeat("x", 60<<10) + `{{ end }}` + strings.Repeat(`{{ template "a" }}`, 5), "could produce"},
		{`{{ call .Value }}`, `function "call"`},
		{`{{ range 1000000000 }}{{ end }}`, "only over"},
		{`{{ $labels := 9 }}{{ range $labels }}{{ end }}`, "only over"},
		{`{{ if 1 }}{{ $labels = 9 }}{{ end }}{{ range $labels }}{{ end }}`, "only over"},
		{`{{ range and $labels 9 }}{{ end }}`, "only over"},
		{`{{ with 9 }}{{ range . }}{{ end }}{{ end }}`, "only over"},
		{`{{ with query "up" | first }}{{ range .Labels }}{{ end }}{{ end }}`, "only over"},
		{`{{ $x := 9 }}{{ or 1 ($x := $labels) }}{{ range $x }}{{ end }}`, "parentheses"},
		{`{{ range $labels }}{{ range $labels }}{{ end }}{{ end }}`, "nested"},
		{`{{ range $labels }}{{ $value = print $value $value }}{{ end }}`, "cannot assign"},
		{`{{ range $value = $labels }}{{ end }}`, "cannot assign"},
		{`{{ range $labels }}{{ query . }}{{ end }}`, "query inside range"},
		{strings.Repeat(`{{ query "up" }}`, 5), "too many queries"},
		{`{{ $value.TestExpression }}`, `method "TestExpression"`},
		{`{{ $labels.a | (toTime 0).Format }}`, "must be a constant"},
		{`{{ $f := "" }}{{ $f = $labels.a }}{{ printf $f 1 }}`, "must be a constant"},
		{`{{ printf "%*d" 9 1 }}`, "printf does not"},
		{`{{ printf "%[1]s" . }}`, "printf does not"},
		{`{{ printf "%.100f" 1.0 }}`, "printf does not"},
		{`{{ match $labels.a "" }}`, "must be a constant"},
		{`{{ match "(abc){999}" "" }}`, "too large"},
		{`{{ $labels.a | js | js | js | js | match "a" }}`, "too much text"},
		{`{{ reReplaceAll "" $labels.a "" }}`, "must be a constant"},
		{strings.Repeat(`{{ $value = print $value $value }}`, 14), "could produce"},
		{`{{ "x"` + strings.Repeat(" | js", 500) + ` | len }}`, "could produce"},
	} {
		_, err := costOf(c[0])
		require.ErrorContains(t, err, c[1], c[0])
	}
}

func TestCostCoversAllTemplatesOfARule(t *testing.T) {
	for _, text := range []string{strings.Repeat("x", 60<<10), strings.Repeat(`{{ query "up" }}`, 4)} {
		four := map[string]string{"a": text, "b": text, "c": text, "d": text}
		_, err := TemplateCost(four, nil)
		require.NoError(t, err)
		_, err = TemplateCost(four, map[string]string{"e": text})
		require.ErrorContains(t, err, `annotation "e"`)
	}
}

func TestOrdinaryTemplatesAreCheap(t *testing.T) {
	const input = 400
	for _, c := range []struct {
		text          string
		input, most   int64
		query, labels bool
	}{
		{text: `{{ $labels.pod }} on {{ $labels.node | stripPort }} is at {{ printf "%.2f" $value }}: {{ $labels }}`, input: input, most: 8 << 10},
		{text: `{{ $value.Count | humanize }} {{ reReplaceAll "(.*):.*" "$1" $labels.instance }}`, input: input, most: 8 << 10},
		{text: `{{ range $k, $v := $labels }}{{ $k }}={{ $v }} {{ end }}`, input: input, most: 2 << 10, labels: true},
		{text: `{{ range query "up" }}{{ .Labels.pod }}: {{ .Value | printf "%.1f" }}{{ end }}`, input: 101 * input, most: 1 << 20, query: true},
	} {
		cost, err := costOf(c.text)
		require.NoError(t, err)
		require.Less(t, cost.Bytes(c.input), c.most, c.text)
		require.Equal(t, []bool{c.query, c.query, c.labels}, []bool{cost.Queries, cost.RangesQuery, cost.RangesLabels}, c.text)
	}
}

func TestAllFunctionsOfPrometheusAreSupported(t *testing.T) {
	registry := features.NewRegistry()
	template.RegisterFeatures(registry)
	functions := registry.Get()[features.TemplatingFunctions]
	require.NotEmpty(t, functions)
	for name := range functions {
		_, err := costOf(fmt.Sprintf(`{{ %s "a" }}`, name))
		require.NoError(t, err)
	}
}
