package cli

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/admin"
	"github.com/muster-metrics/muster/cmd/muster/cli/display"
)

// addBinding adds --match and --label to the request for a tenant token. The node refuses empty values.
func addBinding(c *cli.Context, body map[string]any) (err error) {
	if slices.Contains(typedFlagsOf(c).repeated, "match") {
		return usageError(errors.New(`--match was given more than once: give one selector, such as '{customer=~"a|b"}'`))
	}
	if c.IsSet("match") {
		body["match"] = c.String("match")
	}
	if c.IsSet("label") {
		body["labels"], err = importLabels(c)
	}
	return err
}

// bindingSuffix describes the series to which a token is restricted.
func bindingSuffix(b admin.Binding) (text string) {
	for _, name := range slices.Sorted(maps.Keys(b.Labels)) {
		text += fmt.Sprintf(", label %s=%q", name, b.Labels[name])
	}
	if b.Match != "" {
		text += ", match " + b.Match
	}
	return display.Visible(text, "")
}
