package cli

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/muster-metrics/muster/ship"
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
		if !ship.IsImportLabel(name, value) {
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
		at, err := parseTime(c.String(name), now)
		if err != nil {
			return times, usageError(fmt.Errorf("--%s %w", name, err))
		}
		times[i] = at.UnixMilli()
	}
	if times[0] > times[1] {
		return times, usageError(errors.New("--start is after --end"))
	}
	return times, nil
}
