package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/api/usertext"
	"github.com/muster-metrics/muster/cluster/state"
	"github.com/muster-metrics/muster/cmd/muster/cli/fields"
	"github.com/muster-metrics/muster/ingest/relabel"
	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ship/importer"
)

// importLabels parses --label. A value may be quoted, as in Thanos' flags.
func importLabels(c *cli.Context) (map[string]string, error) {
	added := map[string]string{}
	for _, pair := range joinQuoted(c.StringSlice("label")) {
		name, value, ok := strings.Cut(pair, "=")
		value = strings.Trim(value, `"`)
		if !ok {
			return nil, usageError(fmt.Errorf(`--label %q: want NAME=VALUE, or 'NAME="VALUE"' if the value has a comma`, pair))
		}
		if !importer.IsImportLabel(name, value) {
			return nil, usageError(fmt.Errorf("--label %q: want NAME=VALUE, with a name that does not start with __", pair))
		}
		if _, repeated := added[name]; repeated {
			warnOfRepeatedKey(c, name)
		}
		added[name] = value
	}
	return added, nil
}

// joinQuoted restores the quoted values that the flag has split at commas.
func joinQuoted(pieces []string) (pairs []string) {
	closes := func(piece string) bool { return strings.HasSuffix(strings.TrimSpace(piece), `"`) }
	for len(pieces) > 0 {
		_, value, _ := strings.Cut(pieces[0], "=")
		rest, quoted := strings.CutPrefix(value, `"`)
		n := 1
		if quoted && !strings.Contains(rest, `"`) {
			n += slices.IndexFunc(pieces[1:], closes) + 1
		}
		pairs = append(pairs, strings.TrimSpace(strings.Join(pieces[:n], ",")))
		pieces = pieces[n:]
	}
	return pairs
}

// importRange parses --start and --end as inclusive Unix milliseconds.
func importRange(c *cli.Context) ([2]int64, error) {
	times := [2]int64{math.MinInt64, math.MaxInt64}
	now := time.Now()
	for i, name := range []string{"start", "end"} {
		if !c.IsSet(name) {
			continue
		}
		at, err := timeFlag(c, name, now, usertext.AnyLength)
		if err != nil {
			return times, usageError(err)
		}
		times[i] = at.UnixMilli()
	}
	if times[0] > times[1] {
		return times, usageError(errors.New("--start is after --end"))
	}
	return times, nil
}

// matchFlags returns the values of --match as they were typed, because the flag splits them at commas.
func matchFlags(c *cli.Context) (texts []string) {
	typed, _ := c.App.Metadata[typedFlagsKey].(typedFlags)
	for _, g := range typed.given {
		if g.flag.Names()[0] == "match" {
			texts = append(texts, g.value)
		}
	}
	return texts
}

// importSelectors parses --match.
func importSelectors(c *cli.Context) (all [][]*labels.Matcher, _ error) {
	for _, text := range matchFlags(c) {
		selector, err := parser.NewParser(parser.Options{}).ParseMetricSelector(text)
		if err == nil && len(selector) == 0 {
			err = errors.New("it has no matcher")
		}
		if err != nil {
			return nil, usageError(fmt.Errorf(`--match %#q: want one series selector such as '{job="shop"}': %w`, text, err))
		}
		all = append(all, selector)
	}
	return all, nil
}

// importRules parses --relabel. It returns nil if there are no rules.
func importRules(c *cli.Context) (*importer.Rules, error) {
	name := c.String("relabel")
	if !c.IsSet("relabel") {
		return nil, nil
	}
	if name == "-" && c.Args().First() == "-" {
		return nil, usageError(errors.New("--relabel and the export cannot both be read from standard input"))
	}
	text, err := readListFile(c, name, fields.NormalizeRelabel)
	if err != nil {
		return nil, err
	}
	var list []*clusterpb.RelabelRule
	if err := json.Unmarshal(text, &list); err != nil || len(list) == 0 {
		return nil, err
	}
	compiled, err := state.CompileRelabel(list)
	if err != nil {
		return nil, usageError(fmt.Errorf("%s: %w", name, err))
	}
	trial := relabel.Trial{Rules: compiled}
	apply := func(ls labels.Labels) (labels.Labels, error) {
		after, _, err := trial.Run(context.WithoutCancel(c.Context), ls) // every pass over a block must get the same result
		return after, err
	}
	return &importer.Rules{Text: string(text), Apply: apply}, nil
}
