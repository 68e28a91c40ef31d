package tenancy

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/muster-metrics/muster/api/querylimit"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/tsdb/budget"
)

// VictoriaMetrics' names of the parameters that filter a read.
const (
	labelParameter         = "extra_label"
	selectorParameter      = "extra_filters[]"
	plainSelectorParameter = "extra_filters"
)

// Limits on the parameters of a filter, whose matchers are added to each request to the members.
const (
	maxFilterMatchers = 100
	maxFilterBytes    = 64 << 10
)

// A Filter restricts a read to the series whose stored labels satisfy all its matchers.
type Filter []*labels.Matcher

// String returns the filter as a selector.
func (f Filter) String() string {
	texts := make([]string, len(f))
	for i, m := range f {
		texts[i] = m.String()
	}
	return "{" + strings.Join(texts, ",") + "}"
}

// Tests reports whether the filter has a matcher for a label.
func (f Filter) Tests(name string) bool {
	return slices.ContainsFunc(f, func(m *labels.Matcher) bool { return m.Name == name })
}

// IsFilterParameter reports whether ParameterFilter applies a parameter.
func IsFilterParameter(name string) bool {
	return name == labelParameter || name == selectorParameter || name == plainSelectorParameter
}

// BoundLabels returns the labels of the request's token, which each written series must get.
func BoundLabels(ctx context.Context) labels.Labels {
	token := Token(ctx)
	if len(token.GetLabels()) == 0 {
		return labels.EmptyLabels()
	}
	return labels.FromMap(state.TokenLabels(token))
}

// TokenFilter returns the filter of a token, which may be nil.
func TokenFilter(token *clusterpb.TenantToken) (f Filter, err error) {
	if token.GetMatch() != "" {
		if f, err = parseSelector(token.GetMatch(), nil); err != nil {
			return nil, fmt.Errorf("invalid selector of the token: %w", err)
		}
	}
	for _, l := range token.GetLabels() {
		f = append(f, labels.MustNewMatcher(labels.MatchEqual, l.GetName(), l.GetValue()))
	}
	return f, nil
}

// ParameterFilter returns the filter in a request's parameters. It charges their memory to account, which may be nil.
func ParameterFilter(params url.Values, account *budget.Account) (f Filter, err error) {
	selectors := slices.Compact(slices.Concat(params[selectorParameter], params[plainSelectorParameter]))
	if len(selectors) > 1 { // VictoriaMetrics returns their union, with which a client can widen its proxy's filter
		return nil, invalidParameter(selectorParameter, errors.New(`got several selectors: give one, with a regular expression such as {host=~"a|b"}`))
	}
	if len(strings.Join(slices.Concat(selectors, params[labelParameter]), "")) > maxFilterBytes {
		return nil, fmt.Errorf("the label filters have more than %d bytes", maxFilterBytes)
	}
	if len(selectors) == 1 {
		if f, err = parseSelector(selectors[0], account); err != nil {
			return nil, invalidParameter(selectorParameter, err)
		}
	}
	if len(f)+len(params[labelParameter]) > maxFilterMatchers {
		return nil, fmt.Errorf("the label filters have more than %d matchers", maxFilterMatchers)
	}
	for _, text := range params[labelParameter] {
		name, value, ok := strings.Cut(text, "=")
		if !ok || name == "" || !utf8.ValidString(text) {
			return nil, invalidParameter(labelParameter, fmt.Errorf("%s: want NAME=VALUE in UTF-8", state.Quote(text)))
		}
		f = append(f, labels.MustNewMatcher(labels.MatchEqual, name, value))
	}
	return f, nil
}

// RequestFilter returns the conjunction of the filters of a request's token and parameters.
func RequestFilter(ctx context.Context, params url.Values, account *budget.Account) (Filter, error) {
	ofToken, err := TokenFilter(Token(ctx))
	if err != nil {
		return nil, err
	}
	ofParameters, err := ParameterFilter(params, account)
	if err != nil {
		return nil, err
	}
	return append(ofToken, ofParameters...), nil
}

func invalidParameter(name string, err error) error {
	return fmt.Errorf("invalid parameter %q: %w", name, err)
}

// parseSelector returns at least one matcher, or an error.
func parseSelector(text string, account *budget.Account) (Filter, error) {
	if err := querylimit.AddExpressions(&budget.Patterns{Account: account}, text); err != nil {
		return nil, err
	}
	ms, err := parser.NewParser(parser.Options{}).ParseMetricSelector(text)
	if err != nil {
		return nil, err
	}
	if len(ms) == 0 || len(ms) > maxFilterMatchers {
		return nil, fmt.Errorf(`want a selector with 1 to %d matchers, such as {customer="acme"}`, maxFilterMatchers)
	}
	for _, m := range ms {
		if m.Name == "" || !utf8.ValidString(m.Name) || !utf8.ValidString(m.Value) {
			return nil, errors.New("each matcher needs a label name, and must be UTF-8")
		}
	}
	return ms, nil
}
